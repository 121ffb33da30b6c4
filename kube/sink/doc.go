// Package sink resolves a Knative Destination, which is a URL or a reference to any addressable object.
//
// # Goroutines
//
// None.
package sink
