// Package validation compiles a JSON Schema and checks data against it, within the limits of package meter.
package validation
