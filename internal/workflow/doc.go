// Package workflow compiles and interprets files of the Open Workflow Specification, DSL 1.0. It does no I/O, starts no
// goroutines, gets the time from its caller, and does not depend on the engine.
//
//	YAML --Parse--> Program --Start--> Run --Advance--> Step: the run's output, its error, or
//	                                    ^                 |   the I/O to perform and the time to wake the run
//	                                    '---- Deliver ----'
//	                                    (the result of the I/O)
//
// Advance runs tasks until every branch is blocked. It lists all pending effects (requests and events to send), so the caller
// starts the new effects and cancels any that are no longer listed. Between any two calls, a Run can be serialized with Save and
// loaded with Restore without changing its result.
//
// A Run is a tree of frames. Each frame is a position in a task list and holds the progress of the task at that position. Advance
// walks the tree from the root, and each task resumes from its frame. An uncaught error leaves the tree as it was before the
// failing task, so the run can be resumed later.
//
// # Where to look
//
//	node.go                 reads a field, and reports mistakes with their lines
//	program.go, task.go     compile the document, and the fields that all tasks have
//	run.go, state.go        advance, save and restore a run
//	tape.go, replay.go      record a run's inputs, and replay the run from that recording
//	control.go              the tasks do, set, switch, raise and wait, and function calls
//	branches.go, try.go     the tasks for, fork and try
//	effect.go               the tasks that need I/O: http.go, openapi.go, events.go
//	content.go              decodes a body by content type and charset
//	references.go           data that a run passes on unread
//	refusal.go              the parts of a failed response that a catch can read
//	hosts.go                where a request may go; env.go: the values that differ between installations
//	unsure.go               calls with an unknown outcome; attempts.go: the retry state of a call
//	retries.go              which failures are retried, and which go to a catch; calltime.go: the timeout of a call
//	catchtraps.go           warnings about suspicious catches, with fields.go and errors.go
//	outline.go              task paths, and a definition's outline for display
//	secrets.go              adds secrets as a request is sent (login.go, oauth.go, secreturl.go); mask.go hides them in responses
//	labels.go               labels, by which users search for runs
//	newest.go               migrates a faulted or waiting run to another definition
//	waits.go, listen.go     wait for callbacks and for events
//	expression.go           templates, and the variables of expressions; schema.go: the schemas of a definition
//	ledger.go, memory.go    the size of a run, in which shared parts count once, and its memory
//	limits.go               the limits of a definition and of a run
//
// The packages in internal/ know nothing of tasks. From the lowest layer up:
//
//	faults                  errors and problems
//	values, meter           JSON data and its size; the limits of CPU work and memory
//	regexps, requests       regular expressions; HTTP requests
//	jq, validation, openapi jq, JSON Schema and OpenAPI
//
// docs/workflows/writing.md has the rules that we follow where the specification is unclear.
package workflow
