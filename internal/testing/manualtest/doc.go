// Package manualtest contains only tests. They compare the names and limits in docs/reference with the code, in both directions, and check
// the ways into the manual. They parse the source and import none of it, so that they need no Kubernetes and take seconds.
//
// A name counts as documented if it is a code span in the first column of a table (for a reason, the second). The tests of cmd/sidestep
// and cmd/dispatcher run the manual's examples, and check the links between pages.
package manualtest
