// Package runfiles keeps the files of workflow runs in the payload store: the data behind "sidestep.dev/keep: reference".
//
//	an answer, or the input --Put, Take--> payload store --Payload, Body--> a call, an event, the output
//	                                             ^
//	                        the run's list of workflow.File, with their claims
//
// store.go puts and finds files, body.go makes a request's body of them, and life.go renews and deletes them; moved.go renews them
// for a change of the backend.
package runfiles
