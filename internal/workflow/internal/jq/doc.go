// Package jq compiles and evaluates jq expressions within the limits of package meter.
//
//	expression.go   evaluates an expression; fieldpath.go evaluates paths such as .a.b without gojq
//	guard.go        enforces the limits, with builtins.go and cost.go
//	lists.go        speeds up jq on large data, with regexp.go and shortcuts.go
package jq
