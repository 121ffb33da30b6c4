// Package waits lets an event wait for something from outside. There is one way to do so: the things that have to meet are parts with
// one key, in the journal of a join (package join). The task that brings the last part gets a lease on all, and goes on with them.
//
//	a Parallel or Trigger  the answers of the branches, or events of several types
//	a late answer          the event that a step has said 202 to, and what is posted to its link
//	a mailbox              a workflow's run, and its signals
//
// # Where a late answer meets its event or run
//
//	answerlinks.go  TryAnswer stores it in the inbox of the wait's host, at any dispatcher
//	leader.go       the process that leads the join starts a task for that record
//	joining.go      handIn and storePart take it as a part
//	firstanswer.go  storeAnswer decides whether it is the first, and adds it to the journal: here it meets its event
//	mailboxes.go    storeAnswerForRun does so for a workflow, and adds it to the mailbox: here it meets its run
//	joined.go       makeJoined reads the parts, and goes on by endLateWait (lateanswers.go) or endWorkflowWait (mailboxes.go)
//
// # The other files
//
//	coordinator.go  what the Coordinator needs, and where the engine enters it
//	links.go        how a link is made and handed out; linknotes.go: its state in the payload store
//	keys.go         the keys of waits; tickets.go: how a branch knows its key
//	parts.go        the memory and the data of a joined event
//	events.go       a Broker's events for the runs that listen; overdue.go: for those that are dead letters
//	inboxindex.go   the first answer of a link, while no leader says so
//	lostruns.go     links whose runs the backend has lost
//	edits.go        parts that an edit moves; unjoined.go: those of a removed join; dropnotice.go: those of a dropped flow
//	cancelled.go    parts of cancelled runs
//	limited.go      events that wait for a limit by key; grants.go: how they, and runs, wake in their turn
//	status.go       waits as operators see and end them
//
// # Goroutines
//
// The leader of a join runs the loops that term.lead lists. The engine starts and awaits them.
package waits
