package recording

import (
	"context"
	"iter"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// outwards yields s and e, then the calling step and event of each enclosing flow, from the innermost to the outermost.
func outwards(v *flow.View, s *flow.Step, e *event.Event) iter.Seq2[*flow.Step, *event.Event] {
	return func(yield func(*flow.Step, *event.Event) bool) {
		for s != nil && yield(s, e) && flow.ContextIn(e).Returns != "" {
			to, outer := flow.ContextOf(e).Return()
			s, _ = v.StepOf(to)
			e = outer.On(e)
		}
	}
}

// change records in history something that happens to e's run outside any task, such as a cancellation. The callback fills in the history
// entry. If e is in a nested flow, the run of each enclosing flow gets an entry too.
func (recorder *Recorder) change(s *flow.Step, e *event.Event, happen func(*Page)) (pages []*Page) {
	for s, e := range outwards(recorder.Tables.Current(), s, e) {
		f := recorder.flowOf(s.Subscription)
		if f == nil || flow.RunOf(e).Entry == "" {
			continue
		}
		if p := recorder.newPage(f, s, e); p != nil {
			happen(p)
			p.close()
			pages = append(pages, p)
		}
	}
	return pages
}

// Cancelled records in history that e's run is cancelled. This cannot be left to e's task, because e may wait in its log for days.
func (recorder *Recorder) Cancelled(ctx context.Context, s *flow.Step, e *event.Event) error {
	return recorder.cancel(ctx, s, e, true)
}

// Withdrawn is like Cancelled, but emits no lifecycle event. A join calls it when it removes e, in case the cancel command was interrupted.
// Both write the same history entry, so it counts once.
func (recorder *Recorder) Withdrawn(ctx context.Context, s *flow.Step, e *event.Event) error {
	return recorder.cancel(ctx, s, e, false)
}

func (recorder *Recorder) cancel(ctx context.Context, s *flow.Step, e *event.Event, byCommand bool) error {
	pages := recorder.change(s, e, func(p *Page) {
		p.byCancelCommand = byCommand
		p.Add("", history.Step{Kind: history.Cancel, At: time.Now()})
		p.setStatus(history.Cancelled, seqCancelled)
	})
	for _, p := range pages {
		if err := p.await(ctx); err != nil {
			return err
		}
	}
	return nil
}

// LetterLeft records that a dead letter was Redriven, Discarded or Forgotten. The argument "kept" is when the letter was stored.
func (recorder *Recorder) LetterLeft(s *flow.Step, e *event.Event, kept time.Time, how flow.Ending, at time.Time) {
	pages := recorder.change(s, e, func(p *Page) {
		p.entry.Began = at
		switch p.identify(strconv.FormatInt(kept.UnixMilli(), 10)); how {
		case flow.Redriven:
			p.Add("", history.Step{Kind: history.Redriven, At: at})
			p.setStatus(history.Unfinished, seqOfDeath(kept)+1)
		case flow.Completed: // a late branch's answer, which continues as part of the joined event
			p.Add("", history.Step{Kind: history.Redriven, At: at})
			p.setStatus(history.Completed, seqEnded)
		case flow.Forgotten:
			p.drop(history.Expired, nil)
		default:
			p.drop(history.Dropped, nil)
		}
	})
	if how == flow.Forgotten {
		return // do not wait for the history write: letters expire one at a time, so waiting for each would be slow
	}
	for _, p := range pages {
		_ = p.await(recorder.life) // the letter is gone whether or not the write succeeds
	}
}
