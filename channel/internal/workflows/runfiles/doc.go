// Package runfiles keeps the files of workflow runs in the payload store: the data behind "sidestep.dev/keep: reference".
//
//	an answer, or the input --Put, Take--> payload store --Payload, Body--> a call, an event, the output
//	                                             ^
//	                        the run's list of workflow.File, with their claims
//
// store.go stores and resolves files, body.go builds request bodies from them, and life.go renews and deletes them. moved.go
// renews them during a move to another backend, and starts.go delays new runs until the store has space.
package runfiles
