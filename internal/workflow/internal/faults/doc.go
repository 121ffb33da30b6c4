// Package faults has the errors of a run, and the problems of a definition.
package faults
