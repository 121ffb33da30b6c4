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

// An unfinished run has a record in a channel's log or in a side log, and each record names its run. So any process finds
// a run by reading these logs once through. There is no index, which every hop would have to pay for.

// RunChoice chooses among the records of unfinished runs. Every field that is set must match.
type RunChoice struct {
	// Namespace is that of the channels; "": any. Of selects among their steps; a run that such a step has handed to
	// an inner flow is chosen there.
	Namespace string
	Of        func(*flow.Channel, *flow.Subscription) bool
	// ID and Source are the sender's, or those of the stored event. ID may also be a $workflow.id. Entry is flow.Run.Entry.
	ID, Source, Entry string
	// Fits selects single records.
	Fits func(*StoredRun) bool
	// Limit is the most that are returned. 0: any number. After is the Cursor of a record: only later ones are returned.
	Limit int
	After string
	// Events keeps the events in the result, with their data.
	Events bool

	entries map[string]bool // any of these
}

// ErrRunCursor says that a text is not the Cursor of a StoredRun.
var ErrRunCursor = errors.New("this is not the cursor of a run")

// runLog is a log in which records wait for a step.
type runLog struct {
	sidelog.Source
	step *flow.Step
	held bool             // the step is of Table.Held, and so in no View
	read backend.Position // the search goes on behind it
	// answered are the keys of the waits whose answers are stored, and wait for the step to be resumed.
	answered map[join.Key]bool
}

// key orders the logs of a list.
func (l *runLog) key() string { return l.step.Channel.LogName() + " " + l.step.UID + " " + l.Name }

// runCursor is the place of a record in a list of runs.
type runCursor struct {
	Log string           `json:"l"`
	At  backend.Position `json:"p"`
}

func (c runCursor) String() string {
	text, _ := json.Marshal(c) // it has no value that fails
	return base64.RawURLEncoding.EncodeToString(text)
}

func parseRunCursor(text string) (c runCursor, _ error) {
	decoded, err := base64.RawURLEncoding.DecodeString(text)
	if text != "" && (err != nil || json.Unmarshal(decoded, &c) != nil || c.Log == "") {
		return c, ErrRunCursor
	}
	return c, nil
}

// Runs returns the places at which the chosen runs are stored, step by step, the oldest of each log first. A run that
// is in several branches has several. Of a cancelled run only dead letters are returned.
func (reg *Registry) Runs(ctx context.Context, c RunChoice) ([]StoredRun, error) {
	fits := c.Fits
	c.Fits = func(r *StoredRun) bool {
		return (r.Waits == AsDeadLetter || reg.known.of(r.Run.Entry, r.Step, r.context) == nil) && (fits == nil || fits(r))
	}
	all, err := (&runSearch{reg: reg, RunChoice: c}).find(ctx)
	reg.addLatestDeadlines(ctx, all)
	return all, err
}

// IsStored reports whether a log of a namespace has a record of a run.
func (reg *Registry) IsStored(ctx context.Context, namespace, entry string) (bool, error) {
	all, err := (&runSearch{reg: reg, RunChoice: RunChoice{Namespace: namespace, Entry: entry, Limit: 1}}).find(ctx)
	return len(all) > 0, err
}

// Vanished returns the entries whose runs have no records in the logs, or only dead letters.
func (reg *Registry) Vanished(ctx context.Context, entries map[string]bool) (map[string]bool, error) {
	var mu sync.Mutex
	missing := maps.Clone(entries)
	// Records are not collected, as they may be large. But only the end of a journal tells whether a part still waits.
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

// addLatestDeadlines gives the waits for late answers the times that their links were given. Without the payload store
// they keep their first deadlines.
func (reg *Registry) addLatestDeadlines(ctx context.Context, all []StoredRun) {
	reading, ctx := errgroup.WithContext(ctx)
	reading.SetLimit(logsAtOnce)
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

// runSearch is one search. Each round reads the records that the logs have got since the last one.
type runSearch struct {
	reg *Registry
	RunChoice
	logs      map[string]*runLog // by key
	storeAway atomic.Bool        // see isRepeat
	// inner are the steps that are searched only for the runs of chosen outer steps, by UID. Both are of view.
	inner map[string]bool
	view  *flow.View
}

// logsAtOnce limits how many logs one search reads at a time.
const logsAtOnce = 16

// find looks for a named run a second time if it is not found: it may have moved to a log that was read already.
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
	atOnce := logsAtOnce
	if q.Events && q.Limit > 1 { // Each log could yield a whole page of large events.
		atOnce = max(1, logsAtOnce/q.Limit)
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

// checkUnmoved returns ErrLogMoved if a search may have missed runs because of a move that the table does not show yet.
func (q *runSearch) checkUnmoved(ctx context.Context, logs []*runLog) error {
	b, moves := q.reg.Backend.(interface {
		IsBehind(ctx context.Context, log string) (bool, error)
	})
	asked := make(map[string]bool) // a namespace moves as a whole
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

// listLogs returns the logs of the chosen steps from the cursor on.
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
		if l.step.Channel.Moved { // its runs would be taken for lost or finished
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

// isRepeat reports whether a record will be settled unseen when its turn comes. Without the payload store it is taken for a run.
func (q *runSearch) isRepeat(ctx context.Context, rec *backend.Delivery) bool {
	reservation := engine.ReservationOf(&rec.Record)
	if reservation == nil || q.reg.Claims == nil || q.storeAway.Load() {
		return false
	}
	reservation.Optional = false // so that an outage is told
	first, err := q.reg.Names.First(ctx, reservation)
	if err != nil {
		q.storeAway.Store(true)
	}
	return first != nil
}

// names reports whether a record of s has the chosen name and entry. It is asked of every record, and so decodes few.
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

// HasID reports whether a record of s is of a run that RunChoice.ID would choose.
func (*Registry) HasID(s *flow.Step, r *backend.Record, id string) bool {
	return (&RunChoice{ID: id}).names(s, &backend.Delivery{Record: *r})
}

// takes reports whether r is chosen, and lets go of its event unless that is wanted.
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

// Wait says why a run is stored.
type Wait string

// The reasons.
const (
	ForTurn      Wait = "turn"   // its step is to get it, or has it now
	ForRetry     Wait = "retry"  // an attempt has failed
	ForDelay     Wait = "delay"  // it is to be delivered later
	ForResume    Wait = "pause"  // its step is paused
	ForAnswer    Wait = "answer" // its step has given a link away, or it is a workflow's and waits in its mailbox
	ForParts     Wait = "join"
	ForLimit     Wait = "limit"   // a limit by key does not allow its call yet
	ForFlow      Wait = "removed" // its flow or step is removed: see Table.Held
	AsDeadLetter Wait = "dead-letter"
)

// StoredRun is one place at which a run is stored.
type StoredRun struct {
	Run flow.Run
	// Event has only its id, source and type, unless RunChoice.Events is set.
	Event *event.Event
	// Step has the record. For is the step that it is for, which is another one after an edit; nil: that was removed.
	Step, For *flow.Step
	Waits     Wait
	// Since is when the wait began. Until is when it ends by itself, or zero.
	Since, Until time.Time
	// Progress has the failed attempts; nil: there were none.
	Progress *flow.Progress
	// StoreNeed says for what events of the step wait for the payload store, if the run waits for its turn there.
	StoreNeed string
	// NewerVersion says that the run waits for a process with a newer version of its flow than this process has.
	NewerVersion bool
	// Letter is set for a dead letter, which may have failed at another step than For.
	Letter *letters.Letter
	// Key and Subject are the wait's in a join, as in join.Part. Missing are the names of the parts that have not come.
	Key, Subject string
	Missing      []string
	// Limit is the name of the limit that it waits for, or a Service's limit-by, or else its address. LimitKey is its key there.
	Limit, LimitKey string
	// Tasks are the paths at which a workflow's run stood when it was stored.
	Tasks  []string
	Cursor string

	context flow.Context
	links   join.Keys // of a workflow's run
}
