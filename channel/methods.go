package channel

import (
	"context"
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/recording"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// The methods in this file delegate to the engine and the subsystems.

// Calls returns the registry of requests that wait for a flow's answer, or nil if there is no payload store.
func (d *Dispatcher) Calls() *callers.Calls { return d.engine.Callers }

// AnswersLost returns how many answers could not be stored for their callers.
func (d *Dispatcher) AnswersLost() uint64 { return d.engine.AnswersLost() }

// Apply makes t the current routing table and returns its epoch (version number). It starts new subscriptions and closes removed
// ones, whose records stay in the backend. On error, the current table is unchanged.
func (d *Dispatcher) Apply(t *Table) (uint64, error) {
	epoch, err := d.engine.Apply(t)
	d.waker.Follow()
	d.streams.Follow()
	select {
	case d.applied <- struct{}{}:
	default:
	}
	return epoch, err
}

// Hold returns the current routing table. The table counts as in use until the caller calls Release on it.
func (d *Dispatcher) Hold() *View { return d.engine.Tables.Hold() }

// Observed returns the epoch (version number) of the oldest routing table that a publish or a delivery still uses. Once the
// result reaches the epoch that Apply returned, no event is routed by an older table.
func (d *Dispatcher) Observed() uint64 { return d.engine.Tables.Observed() }

// ObservedOf is like Observed, but per channel ("namespace/name"). An old table counts only if it can still route events to the channel.
func (d *Dispatcher) ObservedOf(logs ...string) map[string]uint64 {
	return d.engine.Tables.ObservedOf(logs...)
}

// SetKeys replaces Config.Key at run time. The first key is used for signing. All keys are used for verifying, so that existing
// records stay readable (see internal/dispatcher/signing). On error, nothing changes.
func (d *Dispatcher) SetKeys(keys ...[]byte) error { return d.engine.Signer.SetKeys(keys...) }

// Epoch returns the epoch of the current table, or 0 before the first Apply.
func (d *Dispatcher) Epoch() uint64 { return d.engine.Tables.Current().Epoch() }

// Edits returns the last two times at which this process saw the subscription's flow being edited. Counts derived from the Observer may be
// off after an edit, because waiting events can move to another subscription without being reported.
func (d *Dispatcher) Edits(uid string) flow.Edits { return d.engine.Edits(uid) }

// DeadLetters lists dead letters that are kept because they have no sink: see [letters.Store.DeadLetters].
func (d *Dispatcher) DeadLetters(ctx context.Context, q DeadLetterQuery) ([]DeadLetter, error) {
	return d.engine.Letters.DeadLetters(ctx, q)
}

// Letters lists dead letters with their events: see [letters.Store.Letters].
func (d *Dispatcher) Letters(ctx context.Context, c LetterChoice) ([]Letter, error) {
	return d.engine.Letters.Letters(ctx, c)
}

// Redrive delivers dead letters again: see [letters.Store.Redrive].
func (d *Dispatcher) Redrive(ctx context.Context, c LetterChoice, rate float64, tell func(LetterProgress)) error {
	return d.engine.Letters.Redrive(ctx, c, rate, tell)
}

// DropLetters deletes dead letters: see [letters.Store.DropLetters].
func (d *Dispatcher) DropLetters(ctx context.Context, c LetterChoice, tell func(LetterProgress)) error {
	return d.engine.Letters.DropLetters(ctx, c, tell)
}

// Delivered summarizes the delivered events that are retained for replay: see [letters.Store.Delivered].
func (d *Dispatcher) Delivered(ctx context.Context, c ReplayChoice) ([]Delivered, error) {
	return d.engine.Letters.Delivered(ctx, c)
}

// Replay sends delivered events again: see [letters.Store.Replay].
func (d *Dispatcher) Replay(ctx context.Context, c ReplayChoice, to *egress.Target, rate float64, tell func(LetterProgress)) error {
	return d.engine.Letters.Replay(ctx, c, to, rate, tell)
}

// UnderWay calls f for each attempt in flight. f must be quick, must not call the Dispatcher, and must not retain any pointer
// that it receives. An attempt is reported to the Observer before it disappears from this list.
func (d *Dispatcher) UnderWay(f func(*UnderWay)) { d.engine.UnderWay(f) }

// Publish stores the incoming event e in channel c, which must belong to a View that the caller holds. It returns nil once e is
// durable, and the backend's error on failure. If e was definitely not stored, e's payload is deleted.
func (d *Dispatcher) Publish(ctx context.Context, c *Channel, e *event.Event) error {
	return d.engine.Publish(ctx, c, e)
}

// Discard deletes the payload of an event that is not going to be published.
func (d *Dispatcher) Discard(e *event.Event) { d.engine.Discard(e) }

// Room returns an error if ingress should currently refuse events for c.
func (d *Dispatcher) Room(c *Channel) error {
	for _, s := range c.Subscriptions {
		if err := d.engine.CapacityForAnswers(c, s.UID); err != nil {
			return err
		}
	}
	return d.engine.Capacity(c)
}

// ReserveBacklog fails unless n more events fit within c.MaxBacklog, which must be set. Call release once they are stored.
func (d *Dispatcher) ReserveBacklog(ctx context.Context, c *Channel, n int64) (release func(), _ error) {
	return d.engine.ReserveBacklog(ctx, c, n)
}

// Full returns the number of channels that have no capacity for more events.
func (d *Dispatcher) Full() (n int) { return d.engine.Full() }

// Continue attaches to e the flow.Context that another dispatcher sent in flow.ContextHeader. Its errors wrap event.ErrInvalid.
func (d *Dispatcher) Continue(c *Channel, e *event.Event, header string) (*event.Event, error) {
	return d.engine.Continue(c, e, header)
}

// TryNow cuts short the retry backoff of events at the selected subscriptions, and returns how many events that affects. It does not affect
// events scheduled for later delivery, or the per-key queues of an Ordered channel.
func (d *Dispatcher) TryNow(ctx context.Context, want func(*Channel, *Subscription) bool) (events int64, err error) {
	return d.engine.TryNow(ctx, want)
}

// SetBesideOlderRelease turns compatibility mode on or off. Turn it on before an older Sidestep release reads the same logs. In this mode
// events wait only in memory. Events already in retry side logs stay unread; use RollBack to recover them. Dead letters are stored as
// usual.
func (d *Dispatcher) SetBesideOlderRelease(is bool) { d.engine.SetBesideOlderRelease(is) }

// Accept is like Publish, but returns a Repeat if e is a duplicate. sender is the request's authenticated identity, or "".
func (d *Dispatcher) Accept(ctx context.Context, c *Channel, e *event.Event, sender string) (*Repeat, error) {
	return d.engine.Accept(ctx, c, e, sender)
}

// BeginsEarly reports whether c's first step can be called while the large event e is still being uploaded to the payload store. If so,
// store e with Claims.Begin, which is then faster than Claims.Store.
func (d *Dispatcher) BeginsEarly(c *Channel, e *event.Event) bool { return d.engine.BeginsEarly(c, e) }

// State returns the state of the subscription uid, or false if it is not in the current table.
func (d *Dispatcher) State(uid string) (State, bool) { return d.engine.State(uid) }

// Err returns an error that lists the subscriptions that currently cannot receive records, or nil.
func (d *Dispatcher) Err() error { return d.engine.Err() }

// Totals returns how many records are being processed, and how many of those are blocked on a dead letter sink or the backend.
func (d *Dispatcher) Totals() (inFlight, parked int) { return d.engine.Totals() }

// Statuses returns the status of each subscription that the given filter selects, in no particular order. It queries the backend
// for each subscription, and sets Status.Unknown if the query fails.
func (d *Dispatcher) Statuses(ctx context.Context, want func(*Channel, *Subscription) bool) ([]Status, error) {
	return d.engine.Statuses(ctx, want)
}

// Windows returns the subscriptions that use at least the fraction minShare (0 to 1) of their limit on events in flight. An event does not
// count while it waits for a sink, for a retry, or for a step's rate or concurrency limit.
func (d *Dispatcher) Windows(minShare float64) (all []Window) { return d.engine.Windows(minShare) }

// Shadows returns the steps that have a shadow, in no particular order. A shadow is a second service whose answers are compared
// with the step's.
func (d *Dispatcher) Shadows() []Shadowed { return d.engine.Shadows() }

// CircleOf returns the comma-separated names of the Triggers that currently form a reply loop with s, or "" if there is no loop.
func (d *Dispatcher) CircleOf(s *Subscription) string { return d.engine.CircleOf(s) }

// Circles returns the Triggers that currently form reply loops, keyed by their Broker's log name.
func (d *Dispatcher) Circles() map[string][]string { return d.engine.Circles() }

// Tune changes the settings at run time. Events already in flight use them from their next step. On error, nothing changes.
func (d *Dispatcher) Tune(t Tuning) error {
	err := d.engine.Tune(t)
	if err == nil {
		d.waker.Off.Store(t.NoWake)
	}
	return err
}

// SetScales says which Knative Services have pods. The keys are hosts that begin with "name.namespace". The Dispatcher keeps the map.
func (d *Dispatcher) SetScales(scales map[string]Scale) { d.waker.SetScales(scales) }

// Wakings returns the counts of wake-ups and cold starts for each server that can scale to zero.
func (d *Dispatcher) Wakings() []Wakings { return d.waker.Counts() }

// PayloadRoom returns an error if ingress should currently refuse a payload for c. length is negative if unknown. The check does
// not apply to events that are already in a flow.
func (d *Dispatcher) PayloadRoom(c *Channel, length int64) error {
	return d.engine.Claims.Admit(c.Namespace, length)
}

// Spent returns the quotas that are currently exhausted.
func (d *Dispatcher) Spent() (all []Spent) { return d.engine.Spent() }

// OpenLink resolves a URL path that begins with LateAnswerPath to its Link.
func (d *Dispatcher) OpenLink(ctx context.Context, path string) (*Link, error) {
	return d.waits.OpenLink(ctx, path)
}

// Answer is like TryAnswer, but also returns nil if the link was already answered or its wait has ended.
func (d *Dispatcher) Answer(ctx context.Context, l *Link, e *event.Event) error {
	if err := d.TryAnswer(ctx, l, e); !errors.Is(err, ErrLinkAnswered) && !errors.Is(err, ErrLinkOver) {
		return err
	}
	return nil
}

// TryAnswer stores e as the answer that a step posted to its callback link l. A nil error means that e is durable and was
// accepted as the answer. After ErrLinkUnknown or a Publish error, e may or may not have been accepted.
func (d *Dispatcher) TryAnswer(ctx context.Context, l *Link, e *event.Event) error {
	return d.waits.TryAnswer(ctx, l, e)
}

// ReportFailure handles a failure that a step posted to its callback URL. The event that was waiting for the callback becomes a dead letter
// with the given reason. Errors mean the same as for TryAnswer.
func (d *Dispatcher) ReportFailure(ctx context.Context, l *Link, reason string) error {
	return d.waits.ReportFailure(ctx, l, reason)
}

// GiveTime extends the deadline of link l to the given duration from now, capped at the step's AnswersWithin, and returns the new
// deadline. It never shortens a wait.
func (d *Dispatcher) GiveTime(ctx context.Context, l *Link, within time.Duration) (until time.Time, err error) {
	return d.waits.GiveTime(ctx, l, within)
}

// DropNotice returns a helper to use when dropping the events of a deleted flow. The helper tells waiting senders that no answer will come,
// and invalidates the events' callback URLs.
func (d *Dispatcher) DropNotice() DropNotice {
	return DropNotice{Backend: d.engine.Backend, Claims: d.engine.Claims, Signer: &d.engine.Signer}
}

// Joins returns the joins of the subscriptions selected by want, in no particular order. It does not query the backend.
func (d *Dispatcher) Joins(want func(*Channel, *Subscription) bool) (all []JoinStatus) {
	return d.waits.Joins(want)
}

// Cancel cancels the single run that matches c's Namespace, ID, Source and Entry. This process starts no more steps for the run;
// others find out through LearnCancellation or WatchCancellations. Cancelling again finishes any cleanup that failed.
func (d *Dispatcher) Cancel(ctx context.Context, c RunChoice) (Cancellation, error) {
	return d.canceller.Cancel(ctx, c)
}

// LearnCancellation immediately loads a cancellation made by another process. It returns ErrNoRun if there is none.
func (d *Dispatcher) LearnCancellation(ctx context.Context, namespace, entry string) error {
	return d.canceller.LearnCancellation(ctx, namespace, entry)
}

// Cancellations returns the cancellations that this process knows, the oldest first.
func (d *Dispatcher) Cancellations() (all []Cancellation) { return d.runs.Cancellations() }

// WatchCancellations polls for cancellations made by other processes, and prunes old ones, until ctx ends.
func (d *Dispatcher) WatchCancellations(ctx context.Context) { d.canceller.WatchCancellations(ctx) }

// Runs returns the stored records of the runs that match c, ordered by step and, within a log, oldest first. A run that is in
// several branches appears once per branch. For a cancelled run, only dead letters are returned.
func (d *Dispatcher) Runs(ctx context.Context, c RunChoice) ([]StoredRun, error) {
	return d.runs.Runs(ctx, c)
}

// StartScheduled starts the workflow run that is scheduled for the due time. Several dispatchers may call it for the same run, up to the
// next scheduled time. Only one run starts, provided that they share a payload store. A client cannot suppress the run by posting an event
// with the same id.
func (d *Dispatcher) StartScheduled(ctx context.Context, log string, due, next time.Time) error {
	return d.workflows.StartScheduled(ctx, log, due, next)
}

// Outline returns the tasks of a workflow's current definition.
func (d *Dispatcher) Outline(w *flow.Workflow) ([]workflow.Outlined, error) {
	return d.workflows.Outline(w)
}

// Stalled returns an error if one workflow run has hogged the CPU for a minute while other runs waited all that time. The only
// way to stop such a computation is to end the process.
func (d *Dispatcher) Stalled() error { return d.workflows.Stalled() }

// RunsHeldUp returns how many workflow runs are waiting for the CPU, and how many are waiting for memory.
func (d *Dispatcher) RunsHeldUp() (forTurn, forMemory int) {
	return d.workflows.WaitingForCPU(), d.engine.Shares.Waiting()
}

// CallLogCounts returns two counters for the log that stores the results of workflow calls: how often a run was recovered from
// that log, and how often a run had to work without it.
func (d *Dispatcher) CallLogCounts() (recovered, unlogged uint64) {
	return d.workflows.CallLogs.Counts()
}

// RollBack empties the side logs for a downgrade, and returns the numbers of waiting events moved and dead letters exported. Call
// SetBesideOlderRelease on running Dispatchers first. After an error, calling RollBack again resumes the work.
func (d *Dispatcher) RollBack(ctx context.Context, to Rollback) (waited, letters int, err error) {
	return d.engine.RollBack(ctx, to)
}

// HasHistory reports whether runs that pass through c are currently recorded in the run history.
func (d *Dispatcher) HasHistory(c *Channel) bool { return d.recording.HasHistory(c) }

// HistoryCounts reports how much run history is waiting to be written to the database, and how much was lost.
type HistoryCounts = recording.Counts

// HistoryCounts returns this process's run history counters.
func (d *Dispatcher) HistoryCounts() HistoryCounts { return d.recording.Counts() }

// ForgetAnswer deletes the answer stored for a caller and returns it, or nil if there was none.
func (d *Dispatcher) ForgetAnswer(ctx context.Context, c flow.Caller) (*callers.Answer, error) {
	if d.engine.Answers == nil {
		return nil, nil
	}
	return d.engine.Answers.Forget(ctx, c)
}

// Inspect returns the data of a stored workflow run at the given task. Each value is truncated to maxBytes.
func (d *Dispatcher) Inspect(ctx context.Context, s *flow.Step, run *event.Event, task string, maxBytes int) (workflow.Inspected, error) {
	return d.workflows.Inspect(ctx, s, run, task, maxBytes)
}

// Migrate switches the waiting runs of the workflow s to its current definition, and calls tell for each run. Other processes
// find out through LearnMigrations or WatchCancellations. After an error, calling it again migrates the remaining runs.
func (d *Dispatcher) Migrate(ctx context.Context, s *flow.Step, o MigrateOptions, tell func(MigratedRun)) error {
	return d.workflows.Migrate(ctx, s, o, tell)
}

// LearnMigrations immediately loads the migrations made by other processes.
func (d *Dispatcher) LearnMigrations(ctx context.Context) error {
	return d.canceller.LearnMigrations(ctx)
}

// ShareVersions tells other processes which version of each flow this process has. Processes learn of a flow edit at different times, and
// an outdated process must leave the new version's events to one that is up to date.
//
// Call it before each change of the routing table, with the old and the new table. All processes must use the same consumer groups and
// payload store.
func (d *Dispatcher) ShareVersions(ctx context.Context, former, next *Table) {
	d.engine.ShareVersions(ctx, former, next)
}

// ReleaseVersions unblocks events that are waiting for a process with a newer version of their flow. It declares that this process's
// version of each selected flow is the newest. It returns false if ShareVersions tracks none of these flows.
func (d *Dispatcher) ReleaseVersions(ctx context.Context, want func(*Channel, *Subscription) bool) (found bool, _ error) {
	return d.engine.ReleaseVersions(ctx, want)
}

// FlowsBehind counts the flows whose latest edit this process has not seen, and in which that held up an event in the last minute.
func (d *Dispatcher) FlowsBehind() int { return d.engine.Versions.Behind() }

// StreamStatus returns the status of each sink, and of each source that this process reads, by channel ("namespace/name").
func (d *Dispatcher) StreamStatus() map[string]stream.Status { return d.streams.Status() }
