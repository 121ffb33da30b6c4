package runs

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// Every unfinished run has a record in a channel's log or a side log, and every record names its run. Any process can therefore
// find a run by scanning those logs. There is no index, because maintaining one would slow down every hop.

// RunChoice is a filter for the records of unfinished runs. Every field that is set must match.
type RunChoice struct {
	// Namespace selects one namespace; "" means all. Of selects the steps at which to look for runs. A run inside a nested flow also
	// counts as being at the step that called that flow.
	Namespace string
	Of        func(*flow.Channel, *flow.Subscription) bool
	// ID and Source match either the event that started the run or the event in the record. ID may also be a $workflow.id. Entry matches
	// our internal ID of the run, flow.Run.Entry.
	ID, Source, Entry string
	Fits              func(*StoredRun) bool
	// Limit is the maximum number of results, or 0 for no limit. After is the StoredRun.Cursor after which to resume.
	Limit int
	After string
	// Events keeps the events in the result, with their data.
	Events bool
	// Distinct omits records that would inflate a count of runs. These are a run's outdated records, and Broker events that are buffered
	// until a workflow run listens for them. A search by ID or Entry still returns the buffered events.
	Distinct bool
	// Cancelled selects only the records that cancelled runs have left in backlogs. Otherwise those records are omitted.
	Cancelled bool

	entries map[string]bool // if not nil, only runs whose flow.Run.Entry is in this set match
}

// ErrRunCursor is returned if RunChoice.After is not a valid cursor.
var ErrRunCursor = errors.New("this is not the cursor of a run")

// runLog is a log in which records wait for a step.
type runLog struct {
	sidelog.Source
	step *flow.Step
	held bool             // the step's flow was removed, but its events are still kept (Table.Held)
	read backend.Position // the search resumes after this position
	// answered identifies the waiting events whose callback has already arrived, but is not processed yet because the step is paused.
	answered map[join.Key]bool
}

func (l *runLog) key() string { return l.step.Channel.LogName() + " " + l.step.UID + " " + l.Name }

// runCursor is a record's position in a listing of runs.
type runCursor struct {
	Log string           `json:"l"`
	At  backend.Position `json:"p"`
}

func (c runCursor) String() string {
	text, _ := json.Marshal(c) // cannot fail for these field types
	return base64.RawURLEncoding.EncodeToString(text)
}

func parseRunCursor(text string) (c runCursor, _ error) {
	decoded, err := base64.RawURLEncoding.DecodeString(text)
	if text != "" && (err != nil || json.Unmarshal(decoded, &c) != nil || c.Log == "") {
		return c, ErrRunCursor
	}
	return c, nil
}

// Runs returns the stored records of the runs that match c, ordered by step and, within a log, oldest first. A run that is in
// several branches appears once per branch. For a cancelled run, only dead letters are returned.
func (reg *Registry) Runs(ctx context.Context, c RunChoice) ([]StoredRun, error) {
	fits := c.Fits
	c.Fits = func(r *StoredRun) bool {
		cancelled := r.Waits != AsDeadLetter && reg.known.of(r.Run.Entry, r.Step, r.context) != nil
		hidden := r.early && c.Distinct && c.ID+c.Entry == ""
		return cancelled == c.Cancelled && !hidden && (fits == nil || fits(r))
	}
	var all []StoredRun
	for limit := c.Limit; ; {
		some, err := (&runSearch{reg: reg, RunChoice: c}).find(ctx)
		if all = append(all, some...); c.Distinct {
			all = withoutReplaced(all)
		}
		if err != nil || len(some) < c.Limit || len(all) >= limit {
			reg.addLatestDeadlines(ctx, all)
			return all, err
		}
		c.Limit, c.After = limit-len(all), some[len(some)-1].Cursor // fill the page, because a short page means the end of the list
	}
}

// withoutReplaced keeps the newest record of each run in each branch. A run is stored again before its old record is acked, so it
// has two records until the ack has reached the broker.
func withoutReplaced(all []StoredRun) []StoredRun {
	branchOf := func(r *StoredRun) [4]string {
		place := r.Step.UID
		if r.Waits == AsDeadLetter || r.Waits == ForParts || r.Waits == ForFlow || r.Run.Entry == "" { // never merge these records, because one run can rightly have several of them
			place = r.Cursor
		} else if part := r.Step.Part; part.Flow != "" && !part.Parallel {
			place = part.Flow
		}
		return [4]string{r.Run.Entry, r.Run.Scope, r.Step.Namespace, place}
	}
	newest := make(map[[4]string]int, len(all))
	for i := range all {
		if other, known := newest[branchOf(&all[i])]; !known || !all[i].stored.Before(all[other].stored) {
			newest[branchOf(&all[i])] = i
		}
	}
	kept := all[:0]
	for _, i := range slices.Sorted(maps.Values(newest)) {
		kept = append(kept, all[i])
	}
	return kept
}

// IsStored reports whether any log in the namespace holds a record of the run with the given entry ID.
func (reg *Registry) IsStored(ctx context.Context, namespace, entry string) (bool, error) {
	all, err := (&runSearch{reg: reg, RunChoice: RunChoice{Namespace: namespace, Entry: entry, Limit: 1}}).find(ctx)
	return len(all) > 0, err
}

// Vanished takes a set of run IDs, and returns the IDs for which the logs hold no records other than dead letters.
func (reg *Registry) Vanished(ctx context.Context, entries map[string]bool) (map[string]bool, error) {
	var mu sync.Mutex
	missing := maps.Clone(entries)
	// To save memory, remove each run from the missing set as soon as we see its record, and return false to discard the record. A record
	// that waits in a join (Key is set) proves nothing yet, because a later record may say that the wait has ended. Keep such records until
	// the search is done.
	fits := func(r *StoredRun) bool {
		mu.Lock()
		defer mu.Unlock()
		if r.Key == "" && r.Waits != AsDeadLetter {
			delete(missing, r.Run.Entry)
		}
		return r.Key != ""
	}
	parts, err := (&runSearch{reg: reg, RunChoice: RunChoice{entries: entries, Fits: fits}}).round(ctx)
	for i := range parts {
		delete(missing, parts[i].Run.Entry)
	}
	return missing, err
}

// addLatestDeadlines updates Until for each run that was given more time for a late answer. Payload store errors are ignored.
func (reg *Registry) addLatestDeadlines(ctx context.Context, all []StoredRun) {
	reading, ctx := errgroup.WithContext(ctx)
	reading.SetLimit(maxConcurrentLogs)
	for i := range all {
		r := &all[i]
		if key, ok := join.ParseKey(r.Key); ok && r.Waits == ForAnswer && reg.Claims != nil && ctx.Err() == nil {
			reading.Go(func() error {
				n, err := reg.Links.Wait(ctx, key)
				if err == nil && n != nil && n.Until.Sub(r.Until) > time.Second {
					r.Until = n.Until
				}
				return err
			})
		}
	}
	_ = reading.Wait()
}

// runSearch is the state of one search. Each round reads only the records added since the previous round.
type runSearch struct {
	reg *Registry
	RunChoice
	logs      map[string]*runLog // keyed by runLog.key
	storeDown atomic.Bool        // set after a payload store error, so that isRepeat stops querying the store
	// inner holds the step UIDs of nested flows. A run at one of them matches only if it was called from a step that the search selects.
	inner map[string]bool
	view  *flow.View
}

// maxConcurrentLogs limits how many logs one search reads at a time.
const maxConcurrentLogs = 16

// find runs the search. If a specific run is not found, it tries once more, as the run may have moved to a log that was already read.
func (q *runSearch) find(ctx context.Context) ([]StoredRun, error) {
	all, err := q.round(ctx)
	if err == nil && len(all) == 0 && q.ID+q.Entry != "" {
		return q.round(ctx)
	}
	return all, err
}

func (q *runSearch) round(ctx context.Context) (all []StoredRun, _ error) {
	logs, err := q.listLogs(ctx)
	if err != nil {
		return nil, err
	}
	atOnce := maxConcurrentLogs
	if q.Events && q.Limit > 1 { // read fewer logs at once to save memory, as each could return Limit large events
		atOnce = max(1, maxConcurrentLogs/q.Limit)
	}
	for some := range slices.Chunk(logs, atOnce) {
		found := make([][]StoredRun, len(some))
		reading, ctx := errgroup.WithContext(ctx)
		for i, l := range some {
			reading.Go(func() (err error) {
				if found[i], err = q.readLog(ctx, l); err != nil {
					return fmt.Errorf("read what waits for %s: %w", l.step.FullName(), err)
				}
				return nil
			})
		}
		if err := reading.Wait(); err != nil {
			return nil, err
		}
		if all = append(all, slices.Concat(found...)...); q.Limit > 0 && len(all) >= q.Limit {
			return all[:q.Limit], nil
		}
	}
	return all, q.checkUnmoved(ctx, logs)
}

// checkUnmoved returns ErrLogMoved if a log has moved to another backend without this process noticing. The search may then have
// missed runs.
func (q *runSearch) checkUnmoved(ctx context.Context, logs []*runLog) error {
	b, moves := q.reg.Backend.(interface {
		IsBehind(ctx context.Context, log string) (bool, error)
	})
	asked := make(map[string]bool) // one check per namespace is enough, because its logs move together
	for _, l := range logs {
		if c := l.step.Channel; moves && !l.held && !asked[c.Namespace] {
			asked[c.Namespace] = true
			if behind, err := b.IsBehind(ctx, c.LogName()); behind || err != nil {
				return fmt.Errorf("channel %s: %w", c.LogName(), cmp.Or(err, flow.ErrLogMoved))
			}
		}
	}
	return nil
}

// listLogs returns the logs to search, sorted. It omits the logs that come before the cursor q.After.
func (q *runSearch) listLogs(ctx context.Context) (logs []*runLog, _ error) {
	after, err := parseRunCursor(q.After)
	if err != nil {
		return nil, err
	}
	if q.logs == nil {
		q.logs = make(map[string]*runLog)
	}
	var groups []records.Group
	steps := make(map[sidelog.Group]runLog)
	q.view = q.reg.Tables.Current()
	q.inner = q.view.InnerSteps(q.chooses)
	partly := q.view.PartlyChosen(q.chooses)
	add := func(s *flow.Step, held bool) {
		mayHaveMoved := partly[s.UID] && len(q.view.Versions(s)) > 1
		if (q.Namespace == "" || s.Channel.Namespace == q.Namespace) && (q.chooses(s) || q.inner[s.UID] || mayHaveMoved) {
			groups = append(groups, records.Group{Log: s.Channel.LogName(), Name: s.UID, Partitions: s.Channel.Partitions})
			steps[sidelog.Group{Log: s.Channel.LogName(), UID: s.UID}] = runLog{step: s, held: held}
		}
	}
	for s := range q.view.Steps() {
		add(s, false)
	}
	for _, c := range q.view.Table().Held {
		for _, sub := range c.Subscriptions {
			add(&flow.Step{Subscription: sub, Channel: c}, true)
		}
	}
	for g, l := range steps {
		if l.step.Channel.Moved { // the log is now on another backend; without an error, its runs would look lost or finished
			return nil, fmt.Errorf("channel %s: %w", g.Log, flow.ErrLogMoved)
		}
	}
	sources, err := q.reg.Sides.Sources(ctx, groups)
	if err != nil {
		return nil, err
	}
	for _, source := range sources {
		l := steps[source.Group]
		l.Source = source
		key := l.key()
		if key == after.Log {
			l.read = after.At
		}
		if key >= after.Log {
			q.logs[key] = cmp.Or(q.logs[key], &l)
			logs = append(logs, q.logs[key])
		}
	}
	slices.SortFunc(logs, func(a, b *runLog) int { return strings.Compare(a.key(), b.key()) })
	return logs, nil
}

func (q *runSearch) chooses(s *flow.Step) bool { return q.Of == nil || q.Of(s.Channel, s.Subscription) }

func (q *runSearch) readLog(ctx context.Context, l *runLog) (all []StoredRun, _ error) {
	if q.Cancelled && (sidelog.IsJoin(l.Purpose) || l.Purpose == sidelog.DeadLetters || !q.chooses(l.step)) {
		return nil, nil
	}
	if err := q.reg.readAnswered(ctx, l); err != nil {
		return nil, err
	}
	if l.Purpose == sidelog.JoinJournal {
		return q.readJournal(ctx, l)
	}
	for rec, err := range q.reg.Sides.Unsettled(ctx, l.Source, l.read) {
		if err != nil {
			return nil, err
		}
		if l.read = rec.Position(); !q.names(l.step, rec) {
			continue
		}
		if r, ok := q.reg.storedRun(l, rec); ok && q.takes(&r) && !q.isRepeat(ctx, rec) {
			if all = append(all, r); len(all) == q.Limit {
				break
			}
		}
	}
	return all, nil
}

// isRepeat reports whether rec duplicates an earlier event, and so will never be delivered. It returns false if the payload store is down.
func (q *runSearch) isRepeat(ctx context.Context, rec *backend.Delivery) bool {
	reservation := engine.ReservationOf(&rec.Record)
	if reservation == nil || q.reg.Claims == nil || q.storeDown.Load() {
		return false
	}
	reservation.Optional = false // make First return an error during an outage
	first, err := q.reg.Names.First(ctx, reservation)
	if err != nil {
		q.storeDown.Store(true)
	}
	return first != nil
}

// names reports whether rec matches q's ID, Source and Entry. It runs on every record, so it avoids decoding where it can.
func (q *RunChoice) names(s *flow.Step, rec *backend.Delivery) bool {
	if q.ID == "" && q.Source == "" && q.Entry == "" && q.entries == nil {
		return true
	}
	run := flow.RecordedRun(rec)
	is := func(id, source string) bool {
		return (q.ID == "" || q.ID == id) && (q.Source == "" || q.Source == source)
	}
	switch id := flow.HeaderValue(&rec.Record, "ce-id"); {
	case q.Entry != "" && q.Entry != run.Entry, q.entries != nil && !q.entries[run.Entry]:
		return false
	case is(run.ID, run.Source), is(s.WorkflowID(run), run.Source):
		return true
	case q.ID != "" && id != q.ID && !strings.Contains(id, "%"):
		return false
	}
	e, err := event.FromRecord(&rec.Record)
	return err == nil && is(e.ID, e.Source)
}

// HasID reports whether id is the ID of the event in r, or of its run. r is a record of step s.
func (*Registry) HasID(s *flow.Step, r *backend.Record, id string) bool {
	return (&RunChoice{ID: id}).names(s, &backend.Delivery{Record: *r})
}

// takes reports whether r matches the search. As a side effect, it strips r.Event to its id, source and type, unless q.Events is set.
func (q *runSearch) takes(r *StoredRun) bool {
	chosen := q.chooses(cmp.Or(r.For, r.Step))
	if q.inner[r.Step.UID] {
		chosen = q.view.ReturnsTo(r.context.Returns, q.chooses)
	}
	fits := chosen && (q.Fits == nil || q.Fits(r))
	if !q.Events {
		r.Event = &event.Event{ID: r.Event.ID, Source: r.Event.Source, Type: r.Event.Type}
	}
	return fits
}

// Wait says what a stored run is waiting for.
type Wait string

// The values of Wait.
const (
	ForTurn      Wait = "turn"   // the event is queued for its step, or being delivered
	ForRetry     Wait = "retry"  // an attempt has failed
	ForDelay     Wait = "delay"  // the event is scheduled for later delivery
	ForResume    Wait = "pause"  // the step is paused
	ForAnswer    Wait = "answer" // the run waits for a step's late answer, or for a signal in its workflow mailbox
	ForParts     Wait = "join"
	ForLimit     Wait = "limit"   // a per-key limit does not allow the call yet
	ForFlow      Wait = "removed" // the flow or step was removed: see Table.Held
	AsDeadLetter Wait = "dead-letter"
)

// StoredRun describes one stored record of an unfinished run.
type StoredRun struct {
	Run flow.Run
	// Event has only its id, source and type, unless RunChoice.Events is set.
	Event *event.Event
	// Step is where the record is stored, and For is the step that will receive the event. They differ only after a flow edit. For is nil
	// if the edit removed the receiving step.
	Step, For *flow.Step
	Waits     Wait
	// Since is when the wait began. Until is when it is due to end, or zero.
	Since, Until time.Time
	// Progress holds the failed attempts, or nil if there were none.
	Progress *flow.Progress
	// StoreNeed is set if the event is queued for a step that is waiting for the payload store. It says what the step needs the store for.
	StoreNeed string
	// NewerVersion is true if the run needs a newer version of its flow than this process has, and waits for a process that has it.
	NewerVersion bool
	// Letter is set for a dead letter. The event may have failed at a step other than StoredRun.For.
	Letter *letters.Letter
	// These are set if the run waits in a join. Key identifies the wait, and Subject is its human-readable name (see join.Part). Missing
	// names the branches or event types that have not arrived.
	Key, Subject string
	Missing      []string
	// These are set if the run waits for a rate or concurrency limit. Limit is the limit's name. An unnamed limit is shown as the event
	// attribute that it is keyed by, or as its target. LimitKey is the key under which the run's calls are counted.
	Limit, LimitKey string
	// Tasks holds the paths of the tasks that a workflow run had reached when it was stored.
	Tasks  []string
	Cursor string

	stored  time.Time
	early   bool // the record is an event that waits for a run to listen
	context flow.Context
	links   join.Keys // the keys of a workflow run's callback links
}
