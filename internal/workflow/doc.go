// Package workflow compiles and interprets files of the Open Workflow Specification, DSL 1.0. It does no I/O, starts no
// goroutines, gets the time from its caller, and does not depend on the engine.
//
//	YAML --Parse--> Program --Start--> Run --Advance--> Step: the output, a fault, or
//	                                    ^                 |   the effects and the time that the run waits for
//	                                    '---- Deliver ----'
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
//	yaml.go, node.go        read a file, and report mistakes with their lines
//	program.go, task.go     compile the document, and the fields that all tasks have
//	run.go, state.go        advance, save and restore a run; exact.go keeps the values that JSON would change
//	tape.go, replay.go      record a run's inputs on a tape, and replay them
//	control.go              do, set, switch, raise, wait, and calls of functions
//	branches.go, try.go     for and fork; try
//	effect.go               the tasks that need I/O: http.go, openapi.go, events.go
//	content.go              the form and the charset of a body; form.go and multipart.go write forms and uploads
//	references.go           data that a run passes on unread
//	openapirequest.go       the request of an operation: openapistyles.go, openapibody.go, openapireferences.go, openapisecrets.go
//	errors.go, refusal.go   the types of errors, and what a catch sees of an answer
//	hosts.go                where a request may go; env.go: the values that differ between installations
//	unsure.go               calls with an unknown outcome; attempts.go: the retry state of a call
//	retries.go              which failures are retried, and which go to a catch; calltime.go: the timeout of a call
//	catchtraps.go           warnings about suspicious catches, with fields.go
//	outline.go              the paths of tasks, and the shape of a definition for people
//	secrets.go              what a request gets only when it is sent: login.go, oauth.go, secreturl.go; mask.go hides it in the answer
//	labels.go               the values by which people find a run
//	newest.go               migrates a faulted or waiting run to another definition
//	waits.go, listen.go     answers that come later, and events
//	expression.go           jq, and values with jq in them; fieldpath.go: the simplest, without jq
//	schema.go               compiles a JSON Schema; validation.go checks data against it
//	loading.go, pattern.go  limits on compilation, and the cost of regular expressions
//	memory.go               estimates the memory that data uses
//	ledger.go, sharing.go   the size of a run, in which shared parts count once
//	limits.go, meter.go     a run's resource limits, and when it yields the CPU
//	jqguard.go              enforces those limits in jq, with jqbuiltins.go and jqcost.go
//	jqlists.go              jq for large data, with jqregexp.go and jqshortcuts.go
//
// docs/workflows.md has the rules that we follow where the specification is unclear.
package workflow
