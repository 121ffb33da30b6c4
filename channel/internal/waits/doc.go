// Package waits lets an event wait for external input. Every kind of wait is a join: it collects related events, called its parts, until
// all have arrived.
//
// Each wait belongs to a step, its host. The host stores the parts under a common key in a log, called the journal (package join). The task
// that adds the last part gets a lease, which is the exclusive right to process them all.
//
// For each kind of wait, the parts are:
//
//	a Parallel's join  the answers of the branches
//	a Trigger's join   events of several types
//	a late answer      the event that a step accepted with 202, and the answer posted to its callback link
//	a run's mailbox    a waiting workflow run, and the answers and events that arrive for it (its signals)
//
// # How an answer posted to a callback link reaches the waiting event or run
//
//	answerlinks.go  TryAnswer, on any dispatcher, stores the answer in the host's inbox
//	leader.go       the process that leads the join starts a task for that record
//	joining.go      handIn and storePart handle the answer as a part
//	firstanswer.go  storeAnswer adds the first answer to the journal, where its event waits
//	mailboxes.go    storeAnswerForRun adds the first answer to the mailbox, where its workflow run waits
//	joined.go       makeJoined reads the parts, and calls endLateWait (lateanswers.go) or endWorkflowWait (mailboxes.go)
//
// # The other files
//
//	coordinator.go  the Coordinator, its dependencies, and the entry points for the engine
//	links.go        creating and issuing links; linknotes.go: their state in the payload store
//	keys.go         the keys of waits; tickets.go: how a branch knows its key
//	parts.go        reading parts within the memory budget, and building the joined event's data
//	events.go       routing Broker events to listening runs; overdue.go: keeping events for dead-lettered runs
//	openmailbox.go  reading a mailbox while its run has calls in flight
//	inboxindex.go   finding a link's first answer without the leader
//	lostruns.go     links whose runs the backend has lost
//	edits.go        moving parts after an edit; unjoined.go: parts of a removed join; dropnotice.go: parts of a dropped flow
//	cancelled.go    parts of cancelled runs
//	limited.go      events throttled by a per-key limit; grants.go: waking throttled events and runs
//	status.go       listing and ending waits for operators
//
// # Goroutines
//
// The leader of a join runs the loops that term.lead lists. The engine starts and awaits them.
package waits
