// Package runfiles keeps the files of workflow runs in the payload store: the data behind "sidestep.dev/keep: reference".
//
// Put stores a call's answer as a file, and Take does so for the run's input. The run holds only a workflow.File, with a signed reference
// to the data. Payload and Body resolve that reference when the file is used in a call, an event or the run's output.
//
// store.go stores and resolves files, body.go builds request bodies from them, and life.go renews and deletes them. moved.go
// renews them during a move to another backend, and starts.go delays new runs until the store has space.
package runfiles
