package runs

import (
	"cmp"
	"context"
	"strconv"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/limits"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// IsInner reports whether a workflow has started the run, and wants its answer.
func (r *StoredRun) IsInner() bool { return r.context.Caller.Workflow }

// storedRun describes rec and why it is waiting. It returns false if rec does not represent a run, or if no step will receive it.
func (reg *Registry) storedRun(l *runLog, rec *backend.Delivery) (StoredRun, bool) {
	entered, _, _ := flow.Disclose(&rec.Record)
	e, err := reg.Codec.Decode(&entered, l.step.Channel.LogName())
	if err != nil {
		return StoredRun{}, false
	}
	r := StoredRun{
		Run: flow.RecordedRun(rec), Event: e, Step: l.step, Waits: ForTurn, Since: sidelog.SinceOf(rec),
		Cursor: runCursor{l.key(), rec.Position()}.String(), context: flow.ContextOf(e),
	}
	steps := flow.RecordedSteps(&entered)
	part, isPart := join.PartOf(&rec.Record)
	r.stored, r.early = rec.Stored, part.Role == join.EventRole
	if part.Role == join.RunRole {
		r.links = waits.LinksOfRun(e)
	}
	if isPart && part.Role != join.LimitedRole {
		steps = flow.Steps(r.context.Late.Steps)
	}
	if l.held {
		r.For = l.step // the flow is removed, so there is no current version in which to look up the step
	} else if r.For, err = l.step.StepFor(steps, r.context.Run.Way); r.For == nil && err == nil && l.Purpose != sidelog.DeadLetters {
		return r, false // this branch was added after the event was stored, so it will not receive the event
	}
	if p, _ := reg.Signer.Progress(&entered, e, l.step.UID); p != nil && !p.Tried.None() { // on a bad signature p is nil, so forged attempts are not shown
		r.Progress = p
	}
	// The task names are in an event attribute that any sender could forge, so trust them only in records that Sidestep wrote. A run that
	// waits in a join (RunRole) is always such a record. We do not check its signature, because its data may not have been loaded.
	if l.step.Workflow != nil && (l.Purpose == sidelog.DeadLetters || part.Role == join.RunRole || r.Progress != nil && r.Progress.Leg == flow.ToDeadLetter ||
		e.Type == flow.StoredRunType && reg.Signer.IsStoredRun(l.step.Channel, e)) {
		r.Tasks = flow.TasksOf(e)
	}
	switch {
	case isPart && (part.IsAnswer() || part.Role != "" && part.Role != join.RunRole && part.Role != join.EventRole && !part.IsLimited()):
		return r, false
	case l.held && isPart:
		r.Waits, r.Since, r.Key = ForFlow, part.Since, part.Key.String()
	case l.held:
		r.Waits = ForFlow
	case isPart && part.AwaitsAnswer() && l.answered[part.Key]:
		r.Waits, r.Since, r.Key = ForResume, part.Since, part.Key.String()
	case part.IsLimited() && (l.step.Paused || l.step.Full() != nil):
		r.Waits, r.Since, r.Key = ForResume, part.Since, part.Key.String()
		r.Limit, r.LimitKey = limitOf(&part)
	case part.IsLimited():
		r.Waits, r.Since, r.Key = ForLimit, part.Since, part.Key.String()
		r.Limit, r.LimitKey = limitOf(&part)
	case isPart:
		r.Waits, r.Since, r.Until, r.Key, r.Subject = ForParts, part.Since, part.Deadline, part.Key.String(), part.Subject
		if part.AwaitsAnswer() {
			r.Waits = ForAnswer
		}
	case l.Purpose == sidelog.DeadLetters:
		r.Letter = reg.Letters.LetterOf(l.step, rec)
		r.Waits, r.Since = AsDeadLetter, r.Letter.Time
	case engine.UntilDue(e) > 0:
		r.Waits, r.Until = ForDelay, e.DeliverAt()
	case l.step.Paused || l.step.Full() != nil:
		r.Waits = ForResume
	case reg.Versions.Awaits(l.step, cmp.Or(steps, r.context.Run.Way.Order())):
		r.NewerVersion = true
	case r.Progress != nil:
		r.Waits, r.Until = ForRetry, r.Progress.Tried.NotBefore
	default:
		r.StoreNeed = reg.Logger.StoreNeed(l.step.UID)
	}
	if r.Waits != AsDeadLetter {
		reg.renameTasks(&r)
	}
	return r, true
}

// limitOf returns the limit name and the key of the first queue that p waits in.
func limitOf(p *join.Part) (limit, key string) {
	queue := append(limits.Decode(p.Lines), limits.Queue{})[0]
	return cmp.Or(queue.Declared, queue.By, queue.Service, queue.Server), queue.Key
}

// readAnswered finds the callback answers that a paused step has received but not processed, and records them in l.answered.
func (reg *Registry) readAnswered(ctx context.Context, l *runLog) error {
	l.answered = nil
	if l.held || l.Purpose != sidelog.JoinJournal && l.Purpose != sidelog.JoinInbox || !l.step.Paused && l.step.Full() == nil {
		return nil
	}
	l.answered = make(map[join.Key]bool)
	for rec, err := range records.All(ctx, reg.Backend, sidelog.Name(l.step, sidelog.JoinInbox), backend.Position{}) {
		if err != nil {
			return backend.IgnoreNotFound(err)
		}
		if p, ok := join.PartOf(&rec.Record); ok && p.IsAnswer() {
			l.answered[p.Key] = true
			for mailbox := range p.Keys.All() {
				l.answered[mailbox] = true
			}
		}
	}
	return nil
}

// journalBatch limits how many waits one scan of a journal keeps in memory.
const journalBatch = 4096

// readJournal is like readLog, for the log in which a join keeps its waiting events. It must read that log to the end, because a later
// record may say that an event is no longer waiting.
func (q *runSearch) readJournal(ctx context.Context, l *runLog) (all []StoredRun, _ error) {
	if q.ID+q.Entry != "" && l.read.Incarnation != "" && !q.hasNewRecord(ctx, l) {
		return nil, nil
	}
	for {
		some, more, err := q.surveyJournal(ctx, l)
		if all = append(all, some...); err != nil || !more || q.Limit > 0 && len(all) >= q.Limit {
			return all, err
		}
	}
}

// hasNewRecord reports whether a record of the selected run may have been added to the journal since the last scan.
func (q *runSearch) hasNewRecord(ctx context.Context, l *runLog) bool {
	for rec, err := range records.All(ctx, q.reg.Backend, l.Name, l.read) {
		if err != nil || q.names(l.step, rec) {
			return true
		}
	}
	return false
}

// surveyJournal scans a whole journal, and returns the next batch of matching waits after l.read. more is true if others may follow.
func (q *runSearch) surveyJournal(ctx context.Context, l *runLog) (all []StoredRun, more bool, _ error) {
	var survey join.Survey
	var parts []join.Part
	branches := make(map[join.Key]flow.Steps) // for each matching wait, the branches that its Parallel had at the time
	after := l.read
	for rec, err := range records.All(ctx, q.reg.Backend, l.Name, backend.Position{}) {
		if err != nil {
			return nil, false, err
		}
		isNew := rec.Incarnation != after.Incarnation || rec.Offset > after.Offset
		if more = more || len(all) == journalBatch; isNew && !more {
			l.read = rec.Position()
		}
		if survey.SeeMark(&rec.Record) {
			continue
		}
		named := q.names(l.step, rec)
		if !named && l.step.Channel.Trigger == nil {
			continue // skip other runs' records; they matter only at a Trigger, which joins events of several runs
		}
		p, isPart := join.PartOf(&rec.Record)
		if were, chosen := branches[p.Key]; chosen && were == "" {
			branches[p.Key] = flow.RecordedSteps(&rec.Record)
		}
		if isPart && survey.SeePart(&p) && named && isNew && !more {
			if !q.Events {
				rec.Record = *join.WithoutData(&rec.Record)
			}
			if r, ok := q.reg.storedRun(l, rec); ok && q.takes(&r) {
				all, parts, branches[p.Key] = append(all, r), append(parts, p), flow.RecordedSteps(&rec.Record)
			}
		}
	}
	waiting := all[:0]
	for i, r := range all {
		if survey.Waits(&parts[i]) {
			r.Missing = missingNames(l.step, &parts[i], branches[parts[i].Key], survey.Missing(&parts[i]))
			waiting = append(waiting, r)
		}
	}
	return waiting, more, nil
}

// missingNames returns the display names of the parts that p's join is still waiting for. slots holds their indexes.
func missingNames(host *flow.Step, p *join.Part, branches flow.Steps, slots []int) (names []string) {
	if p.AwaitsAnswer() || p.IsLimited() {
		return nil
	}
	if p.Role == join.EventRole {
		return []string{"a run that listens"}
	}
	known := waits.SlotNames(host, []join.Piece{{Part: *p, Branches: string(branches)}})
	for _, slot := range slots {
		name := strconv.Itoa(slot) // fall back to the index if the join was edited
		if len(known) == p.ID.Slots() {
			name = host.Join.DisplayName(known[slot], slot)
		}
		names = append(names, name)
	}
	return names
}
