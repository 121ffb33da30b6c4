// Package adminapi is a dispatcher's API for operators: the routes, their requests and answers, the
// handler that serves them, and a client.
//
//	command --> Client --HTTP--> Handler --> Operator: the engine of this process
//
//	GET  /api/v1/flows                  one Step a line
//	GET  /api/v1/attempts               one Attempt a line
//	GET  /api/v1/hours                  one Hour a line
//	GET  /api/v1/workflows              one Workflow a line
//	GET  /api/v1/shadows                one Shadow a line
//	GET  /api/v1/dead-letters           one DeadLetter a line
//	POST /api/v1/dead-letters/redrive   Progress, a line now and then; the last one is Over
//	POST /api/v1/dead-letters/drop      the same
//	GET  /api/v1/delivered              one Delivered a line
//	POST /api/v1/delivered/replay       Progress, as above
//	POST /api/v1/pause                  the Steps that are paused now
//	POST /api/v1/resume                 the Steps that go on
//	POST /api/v1/try-now                one Tried
//	GET  /api/v1/runs                   one Run a line
//	POST /api/v1/runs/cancel            the Run that is cancelled
//	POST /api/v1/runs/cancelled         nothing
//	POST /api/v1/runs/migrate           a Migration
//	POST /api/v1/runs/migrated          nothing
//	     /api/v1/history...             see ReachPath
//	GET  /api/v1/joins                  one Join a line
//	POST /api/v1/joins/release          one Ended
//	POST /api/v1/joins/drop             the same
//	POST /api/v1/send                   the response of the channel to the event in the request
//	GET  /api/v1/objects                one object of the files a line, if the process runs from files
//
// Every route takes a Choice as its query. Redrive, drop and replay stop when the client disconnects; finished work is not rolled
// back. A failed request returns an Error: one JSON object whose text names the remedy.
package adminapi
