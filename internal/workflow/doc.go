// Package workflow compiles and interprets files of the Open Workflow Specification, DSL 1.0. It has no I/O, clock or
// goroutine, and does not know the engine.
//
//	YAML --Parse--> Program --Start--> Run --Advance--> Step: the output, a fault, or
//	                                    ^                 |   the effects and the time that the run waits for
//	                                    '---- Deliver ----'
//
// Advance runs tasks until every branch needs the world. It lists all effects that are still wanted, so the caller
// starts the new ones and cancels the ones that are no longer listed. Between any two calls a Run can be turned into bytes
// (Save) and back (Restore) without changing its result.
//
// A Run is a tree of frames. Each frame is a position in a list of tasks, and has the progress of the task there. Advance
// walks the tree from its root, and each kind of task resumes from its frame. An error that nothing catches leaves the
// tree as it was before the failing task, so the run can go on from there later.
//
// # Where to look
//
//	yaml.go, node.go        read a file, and report mistakes with their lines
//	program.go, task.go     compile the document, and the fields that all tasks have
//	run.go, state.go        advance, save and restore a run; exact.go keeps the values that JSON would change
//	tape.go, replay.go      record what a run is told, and tell it the same again
//	control.go              do, set, switch, raise, wait, and calls of functions
//	branches.go, try.go     for and fork; try
//	effect.go               the tasks that need the world: http.go, openapi.go, events.go
//	content.go              the form and the charset of a body; form.go and multipart.go write forms and uploads
//	references.go           data that a run passes on unread
//	openapirequest.go       the request of an operation: openapistyles.go, openapibody.go, openapireferences.go, openapisecrets.go
//	errors.go, refusal.go   the types of errors, and what a catch sees of an answer
//	hosts.go                where a request may go; env.go: the values that differ between installations
//	unsure.go               the calls that may still be at work; attempts.go: those that are to be made again
//	retries.go              which failures are for those, and which for a catch; calltime.go: the timeout of a call
//	catchtraps.go           warnings of catches, with fields.go
//	outline.go              the paths of tasks, and the shape of a definition for people
//	secrets.go              what a request gets only when it is sent: login.go, oauth.go, secreturl.go; mask.go hides it in the answer
//	labels.go               the values by which people find a run
//	newest.go               moves a faulted run to a corrected definition
//	waits.go, listen.go     answers that come later, and events
//	expression.go           jq, and values with jq in them; fieldpath.go: the simplest, without jq
//	schema.go               compiles a JSON Schema; validation.go checks data against it
//	loading.go, pattern.go  what compiling may use, and what a regular expression takes of that
//	memory.go               the memory that data takes
//	ledger.go, sharing.go   the size of a run, in which shared parts count once
//	limits.go, meter.go     what a run may use, and when it gives way
//	jqguard.go              holds jq to that, with jqbuiltins.go and jqcost.go
//	jqlists.go              jq for large data, with jqregexp.go and jqshortcuts.go
//
// docs/workflows.md has the rules that we follow where the specification is unclear.
package workflow
