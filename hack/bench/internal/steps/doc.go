// Package steps is the server that all contenders deliver to. It serves five steps with net/http, as real steps would.
//
//	POST /1 … /5         a step: notes the time, checks the event, notes the
//	                     time again, answers 200 with an event of its own
//	POST /direct/1 … /5  the same, but it posts its event to the next step
//	                     itself, and answers 202 once that has answered
//	POST /each/N         takes an event, which has arrived when it came N times
//	POST /joined         takes a joined event, which has arrived then
//	POST /hang           never answers while the process lives
//	GET  /hops?n=N       the times noted for the events with ids 0 … N-1
//	GET  /faults         what was not as it should be
//
//	contender --POST--> [ step 1 … 5 ] --first arrival at 5--> arrivals --> stdout
//
// A hop is the time from just before step i writes its response until the handler of step i+1 is entered. It includes net/http's
// time to write the response and read the request header, which is the same for all contenders. Event IDs are decimal numbers,
// and timestamps are recorded for IDs below Recorded.
//
// Besides net/http's goroutines, Serve runs one goroutine that writes arrivals to stdout in batches. Serve waits for all of them.
package steps
