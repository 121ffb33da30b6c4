// Package schemas holds the JSON Schemas that editors use to validate and complete Sidestep's files. The schemas are written by
// hand, and tests check that they agree with the loaders.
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
