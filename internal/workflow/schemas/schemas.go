// Package schemas has the JSON Schemas with which editors check and complete Sidestep's files. They are edited by hand, and tests
// hold them to the loaders.
package schemas

import _ "embed"

// Workflow is the schema of a workflow's file.
//
//go:embed workflow.json
var Workflow string

// Test is the schema of a file *.test.yaml.
//
//go:embed test.json
var Test string
