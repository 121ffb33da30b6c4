// Package testkit has what the tests of the interpreter's packages share: random data, and a count of allocations.
package testkit
