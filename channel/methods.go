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
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// The methods of a Dispatcher are those of the engine and the subsystems.

// Calls returns the requests that wait for the answers of flows; nil if there is no payload store for answers.
func (d *Dispatcher) Calls() *callers.Calls { return d.engine.Callers }

// AnswersLost returns how many answers could not be stored for their callers.
func (d *Dispatcher) AnswersLost() uint64 { return d.engine.AnswersLost() }

// Apply makes t the current table and returns its epoch. New subscriptions are started, and removed
// subscriptions are closed; their records stay in their groups. An error leaves the table as it was.
func (d *Dispatcher) Apply(t *Table) (uint64, error) {
	epoch, err := d.engine.Apply(t)
	select {
	case d.applied <- struct{}{}:
	default:
	}
	return epoch, err
}

// Hold pins the current table until Release.
func (d *Dispatcher) Hold() *View { return d.engine.Tables.Hold() }

// Observed returns the epoch of the oldest table that a publish or a chain still works from. Once
// it has reached the epoch that Apply returned, nothing is routed by an older table any more.
func (d *Dispatcher) Observed() uint64 { return d.engine.Tables.Observed() }

// ObservedOf returns Observed for single channels, by "namespace/name": the epoch of the oldest table by
// which something may still reach the channel.
func (d *Dispatcher) ObservedOf(logs ...string) map[string]uint64 {
	return d.engine.Tables.ObservedOf(logs...)
}

// SetKeys replaces Config.Key while events flow. The first key signs from now on; signatures of all
// of them are accepted, so that records in logs stay readable: see package signing. An error
// changes nothing.
func (d *Dispatcher) SetKeys(keys ...[]byte) error { return d.engine.Signer.SetKeys(keys...) }

// Epoch returns the epoch of the current table, 0 before the first.
func (d *Dispatcher) Epoch() uint64 { return d.engine.Tables.Current().Epoch() }

// Edits returns when this process saw the flow of a subscription being edited. Events that waited then may have
// moved to another subscription, of which no Observer is told.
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

// Delivered sums up the delivered events that are kept: see [letters.Store.Delivered].
func (d *Dispatcher) Delivered(ctx context.Context, c ReplayChoice) ([]Delivered, error) {
	return d.engine.Letters.Delivered(ctx, c)
}

// Replay sends delivered events again: see [letters.Store.Replay].
func (d *Dispatcher) Replay(ctx context.Context, c ReplayChoice, to *egress.Target, rate float64, tell func(LetterProgress)) error {
	return d.engine.Letters.Replay(ctx, c, to, rate, tell)
}

// UnderWay calls f for each attempt that is under way. f must be quick, must not call the
// Dispatcher, and must not keep the values behind the pointers. An attempt that ends meanwhile was
// told to the Observer before.
func (d *Dispatcher) UnderWay(f func(*UnderWay)) { d.engine.UnderWay(f) }

// Publish stores e, which came from outside, in channel c of a View that the
// caller holds. nil: it is durable. Errors are the backend's. The payload of an
// event that was not stored, for certain, is deleted.
func (d *Dispatcher) Publish(ctx context.Context, c *Channel, e *event.Event) error {
	return d.engine.Publish(ctx, c, e)
}

// Discard deletes the payload of an event that is not going to be published.
func (d *Dispatcher) Discard(e *event.Event) { d.engine.Discard(e) }

// Room reports why ingress should take no events for a channel now, or nil.
func (d *Dispatcher) Room(c *Channel) error {
	for _, s := range c.Subscriptions {
		if err := d.engine.CapacityForAnswers(c, s.UID); err != nil {
			return err
		}
	}
	return d.engine.Capacity(c)
}

// Full counts the channels that have no room for more events.
func (d *Dispatcher) Full() (n int) { return d.engine.Full() }

// Continue returns an event from a request to c with the Context that another dispatcher has sent in the header
// flow.ContextHeader. The error wraps event.ErrInvalid.
func (d *Dispatcher) Continue(c *Channel, e *event.Event, header string) (*event.Event, error) {
	return d.engine.Continue(c, e, header)
}

// TryNow has the events that wait for another attempt at some subscriptions be tried at once, and returns how many
// they are. Events of an Ordered channel wait for their turn, and events that are to be delivered later for their
// time.
func (d *Dispatcher) TryNow(ctx context.Context, want func(*Channel, *Subscription) bool) (events int64, err error) {
	return d.engine.TryNow(ctx, want)
}

// SetBesideOlderRelease tells the Dispatcher whether programs of an older release deliver from the
// same logs, or will soon. Then events wait in memory alone, and nothing is read from the side logs
// in which they would wait otherwise: RollBack can bring back the events that are there. Dead
// letters are kept as ever.
func (d *Dispatcher) SetBesideOlderRelease(is bool) { d.engine.SetBesideOlderRelease(is) }

// Accept is Publish for a request. sender is the identity that it has shown, or "". The Repeat is nil for an event that
// begins a run.
func (d *Dispatcher) Accept(ctx context.Context, c *Channel, e *event.Event, sender string) (*Repeat, error) {
	return d.engine.Accept(ctx, c, e, sender)
}

// BeginsEarly reports whether the first step of c could get the large event e while its data is being stored. Claims.Begin
// then gains time over Claims.Store.
func (d *Dispatcher) BeginsEarly(c *Channel, e *event.Event) bool { return d.engine.BeginsEarly(c, e) }

// State returns the state of the subscription uid, or false if it is not in the current table.
func (d *Dispatcher) State(uid string) (State, bool) { return d.engine.State(uid) }

// Err tells which subscriptions cannot receive just now, or nil.
func (d *Dispatcher) Err() error { return d.engine.Err() }

// Totals returns the records in flight over all subscriptions, and how many of them are Parked, as in State.
func (d *Dispatcher) Totals() (inFlight, parked int) { return d.engine.Totals() }

// Statuses returns the status of each subscription that is wanted, in no particular order. It asks the
// backend for each, and lists them also if that does not answer.
func (d *Dispatcher) Statuses(ctx context.Context, want func(*Channel, *Subscription) bool) ([]Status, error) {
	return d.engine.Statuses(ctx, want)
}

// Windows returns the windows whose used share is at least minShare. It does not count events that wait for
// a sink, for their next attempt, or for their turn at a step that takes few events at a time.
func (d *Dispatcher) Windows(minShare float64) (all []Window) { return d.engine.Windows(minShare) }

// Shadows returns all steps that have a shadow, in no particular order.
func (d *Dispatcher) Shadows() []Shadowed { return d.engine.Shadows() }

// CircleOf returns the Triggers that answer each other in a circle just now, if s is one of them, else "".
func (d *Dispatcher) CircleOf(s *Subscription) string { return d.engine.CircleOf(s) }

// Circles returns the Triggers that answer each other in a circle just now, by the log of their Broker.
func (d *Dispatcher) Circles() map[string][]string { return d.engine.Circles() }

// Tune changes the settings of a running Dispatcher, for events that come and the next step of
// each chain. New does the same with Config.Tuning. An error changes nothing.
func (d *Dispatcher) Tune(t Tuning) error { return d.engine.Tune(t) }

// PayloadRoom reports why ingress should take no payload for a channel now, or nil; length is
// negative if it is not known. Events already in a flow are not subject to it.
func (d *Dispatcher) PayloadRoom(c *Channel, length int64) error {
	return d.engine.Claims.Admit(c.Namespace, length)
}

// Spent returns the quotas that are used up now.
func (d *Dispatcher) Spent() (all []Spent) { return d.engine.Spent() }

// OpenLink returns the Link of a path that begins with LateAnswerPath.
func (d *Dispatcher) OpenLink(ctx context.Context, path string) (*Link, error) {
	return d.waits.OpenLink(ctx, path)
}

// Answer is TryAnswer, but it returns nil for an answer that comes too late, too.
func (d *Dispatcher) Answer(ctx context.Context, l *Link, e *event.Event) error {
	if err := d.TryAnswer(ctx, l, e); !errors.Is(err, ErrLinkAnswered) && !errors.Is(err, ErrLinkOver) {
		return err
	}
	return nil
}

// TryAnswer stores e as the late answer that a link stands for. nil: e is durable, and is the answer that counts. After
// ErrLinkUnknown, or one of the errors of Publish, it may or may not count.
func (d *Dispatcher) TryAnswer(ctx context.Context, l *Link, e *event.Event) error {
	return d.waits.TryAnswer(ctx, l, e)
}

// ReportFailure is TryAnswer for a step whose work has failed: its event becomes a dead letter with that reason.
func (d *Dispatcher) ReportFailure(ctx context.Context, l *Link, reason string) error {
	return d.waits.ReportFailure(ctx, l, reason)
}

// GiveTime has the wait of a link last for a time from now, at most the step's AnswersWithin, and returns its end. It
// never shortens a wait.
func (d *Dispatcher) GiveTime(ctx context.Context, l *Link, within time.Duration) (until time.Time, err error) {
	return d.waits.GiveTime(ctx, l, within)
}

// DropNotice returns the DropNotice with the backend, payload store and keys of d.
func (d *Dispatcher) DropNotice() DropNotice {
	return DropNotice{Backend: d.engine.Backend, Claims: d.engine.Claims, Signer: &d.engine.Signer}
}

// Joins returns the joins whose hosts are wanted, in no particular order. It asks the backend nothing.
func (d *Dispatcher) Joins(want func(*Channel, *Subscription) bool) (all []JoinStatus) {
	return d.waits.Joins(want)
}

// Cancel cancels the one run that has the Namespace, ID, Source and Entry of c. From then on this process begins no
// step for it; other processes learn of that by LearnCancellation or WatchCancellations. If the run is cancelled
// already, Cancel does again what an error may have left undone.
func (d *Dispatcher) Cancel(ctx context.Context, c RunChoice) (Cancellation, error) {
	return d.canceller.Cancel(ctx, c)
}

// LearnCancellation has this process know at once of a cancellation that another one has made. ErrNoRun: there is none.
func (d *Dispatcher) LearnCancellation(ctx context.Context, namespace, entry string) error {
	return d.canceller.LearnCancellation(ctx, namespace, entry)
}

// Cancellations returns the cancellations that this process knows, the oldest first.
func (d *Dispatcher) Cancellations() (all []Cancellation) { return d.runs.Cancellations() }

// WatchCancellations learns the cancellations of other processes, and removes old ones, until ctx ends.
func (d *Dispatcher) WatchCancellations(ctx context.Context) { d.canceller.WatchCancellations(ctx) }

// Runs returns the places at which the chosen runs are stored, step by step, the oldest of each log first. A run that
// is in several branches has several. Of a cancelled run only dead letters are returned.
func (d *Dispatcher) Runs(ctx context.Context, c RunChoice) ([]StoredRun, error) {
	return d.runs.Runs(ctx, c)
}

// StartScheduled stores the event that starts the run of a workflow at a time of its schedule. Until the next time, any number
// of dispatchers with one payload store may do so: the event that takes the time's name goes on. No sender can take that name.
func (d *Dispatcher) StartScheduled(ctx context.Context, log string, due, next time.Time) error {
	return d.workflows.StartScheduled(ctx, log, due, next)
}

// Outline returns the tasks of a workflow's present definition.
func (d *Dispatcher) Outline(w *flow.Workflow) ([]workflow.Outlined, error) {
	return d.workflows.Outline(w)
}

// Stalled returns an error while a workflow's run has been computing for a minute, and others have waited as long for their
// turn. Nothing but the end of the process ends that computing.
func (d *Dispatcher) Stalled() error { return d.workflows.Stalled() }

// RunsHeldUp returns how many runs of workflows wait for their turn to compute, and how many for their share of the budget.
func (d *Dispatcher) RunsHeldUp() (forTurn, forMemory int) {
	return d.workflows.WaitingForCPU(), d.engine.Shares.Waiting()
}

// CallLogCounts returns how often a run has gone on from its call log, and how often one has worked without the call log that it wants.
func (d *Dispatcher) CallLogCounts() (recovered, unlogged uint64) {
	return d.workflows.CallLogs.Counts()
}

// RollBack empties the side logs as to says. It returns how many events waited there, and how many
// dead letters were written. Dispatchers that run subscriptions meanwhile have to be told: see
// SetBesideOlderRelease. After an error it may be called again, and goes on from there.
func (d *Dispatcher) RollBack(ctx context.Context, to Rollback) (waited, letters int, err error) {
	return d.engine.RollBack(ctx, to)
}

// HasHistory reports whether the runs that pass a channel go into history now.
func (d *Dispatcher) HasHistory(c *Channel) bool { return d.recording.HasHistory(c) }

// HistoryCounts say how much waits for history's database, and what was lost.
type HistoryCounts = recording.Counts

// HistoryCounts returns the numbers of this process.
func (d *Dispatcher) HistoryCounts() HistoryCounts { return d.recording.Counts() }

// ForgetAnswer erases the answer that is kept for a caller, and returns it; nil: there was none.
func (d *Dispatcher) ForgetAnswer(ctx context.Context, c flow.Caller) (*callers.Answer, error) {
	if d.engine.Answers == nil {
		return nil, nil
	}
	return d.engine.Answers.Forget(ctx, c)
}

// Inspect returns the data that a workflow's stored run has at a task. Each part is cut at maxBytes.
func (d *Dispatcher) Inspect(ctx context.Context, s *flow.Step, run *event.Event, task string, maxBytes int) (workflow.Inspected, error) {
	return d.workflows.Inspect(ctx, s, run, task, maxBytes)
}

// Migrate has the waiting runs of a step that is a workflow go on by its present definition, and tells of each. Other processes
// learn of that by LearnMigrations or WatchCancellations. After an error another call goes on with the rest.
func (d *Dispatcher) Migrate(ctx context.Context, s *flow.Step, o MigrateOptions, tell func(MigratedRun)) error {
	return d.workflows.Migrate(ctx, s, o, tell)
}

// LearnMigrations has this process know at once of the migrations that others have made.
func (d *Dispatcher) LearnMigrations(ctx context.Context) error {
	return d.canceller.LearnMigrations(ctx)
}

// ShareVersions is for processes that share their groups and payload store, and may get an edit at very different times. Each
// calls it before it applies a table, with its former table. From then on an event of a newer version of its flow than this
// process has waits for a process that has that version.
func (d *Dispatcher) ShareVersions(ctx context.Context, former, next *Table) {
	d.engine.ShareVersions(ctx, former, next)
}

// ReleaseVersions has such events of some flows go on by the versions of this process. It reports whether it shares any of the flows.
func (d *Dispatcher) ReleaseVersions(ctx context.Context, want func(*Channel, *Subscription) bool) (found bool, _ error) {
	return d.engine.ReleaseVersions(ctx, want)
}

// FlowsBehind counts the flows in which this process has had such an event wait within the last minute.
func (d *Dispatcher) FlowsBehind() int { return d.engine.Versions.Behind() }
