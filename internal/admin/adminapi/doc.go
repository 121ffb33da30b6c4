// Package adminapi is a dispatcher's API for operators: the routes, their requests and answers, the
// handler that serves them, and a client.
//
//	command --> Client --HTTP--> Handler --> Operator: the engine of this process
//
//	GET  /api/v1/flows                  one Step per line
//	GET  /api/v1/attempts               one Attempt per line
//	GET  /api/v1/hours                  one Hour per line
//	GET  /api/v1/workflows              one Workflow per line
//	GET  /api/v1/shadows                one Shadow per line
//	GET  /api/v1/dead-letters           one DeadLetter per line
//	POST /api/v1/dead-letters/redrive   periodic Progress lines; the last has Over set
//	POST /api/v1/dead-letters/drop      Progress, as above
//	GET  /api/v1/delivered              one Delivered per line
//	POST /api/v1/delivered/replay       Progress, as above
//	POST /api/v1/pause                  the Steps that are paused now
//	POST /api/v1/resume                 the Steps that were resumed
//	POST /api/v1/try-now                one Tried
//	GET  /api/v1/runs                   one Run per line
//	POST /api/v1/runs/cancel            the Run that is cancelled
//	POST /api/v1/runs/cancelled         an empty response
//	POST /api/v1/runs/migrate           a Migration
//	POST /api/v1/runs/migrated          an empty response
//	     /api/v1/history...             see ReachPath
//	GET  /api/v1/joins                  one Join per line
//	POST /api/v1/joins/release          one Ended
//	POST /api/v1/joins/drop             one Ended
//	POST /api/v1/send                   the response of the channel to the event in the request
//	GET  /api/v1/objects                one declared object per line, if the process is configured from files
//
// Every route takes a Choice as its query. Redrive, drop and replay stop when the client disconnects; finished work is not rolled
// back. A failed request returns an Error: one JSON object whose text names the remedy.
package adminapi
