package waits

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

const (
	// dropNoticeTimeout limits DropNotice.Tell, which blocks the removal of a channel.
	dropNoticeTimeout = 10 * time.Second
	noticesAtOnce     = 32
)

// DropNotice notifies callers and closes links when a removed flow's events are dropped. No task sees these events again. Without
// the notice, callers would keep getting "no answer yet", and links would accept answers if the flow were recreated.
type DropNotice struct {
	Backend backend.Backend
	// Claims is nil if there is no payload store. There is then nobody to notify.
	Claims *payload.Claims
	Signer *flow.Signer
}

// links returns a minimal Links that can only read and write link state.
func (n DropNotice) links() *Links { return &Links{Claims: n.Claims} }

// Tell notifies the callers of the events left in g, and closes those events' links. Callers see a failure at the named step.
// Call it before deleting the log.
func (n DropNotice) Tell(ctx context.Context, g records.Group, step string) error {
	if n.Claims == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, dropNoticeTimeout)
	defer cancel()
	empty, err := flow.NewView(0, new(flow.Table), nil)
	if err != nil {
		return err
	}
	answers := &callers.Notes{Codec: &payload.Codec{Claims: n.Claims, Signer: n.Signer, Tables: new(flow.Tables), Logger: slog.New(slog.DiscardHandler)}}
	answers.Codec.Tables.Replace(empty)
	failure := callers.Answer{Failure: &callers.Failure{Step: step, Reason: "dropped after its flow was removed"}}
	telling, ctx := errgroup.WithContext(ctx)
	telling.SetLimit(noticesAtOnce)
	err = n.eachRecord(ctx, g, func(rec *backend.Record) {
		if engine.IsPendingAnswer(rec) { // the flow had already finished, so give the caller its answer, not a failure
			if owed, err := engine.DecodePendingAnswer(answers.Codec, rec); err == nil {
				telling.Go(func() (err error) {
					defer panics.AsError(&err)
					if _, err = answers.Put(ctx, owed); errors.Is(err, event.ErrPayloadGone) {
						_, err = answers.Put(ctx, &callers.Owed{Caller: owed.Caller, Answer: failure})
					}
					return err
				})
			}
			return
		}
		run := n.contextOf(rec)
		key, hasLink := join.ParseKey(run.Late.Key)
		var ofRun join.Keys
		if p, _ := join.PartOf(rec); p.Role == join.RunRole {
			if e, err := event.FromRecord(rec); err == nil {
				ofRun = LinksOfRun(e)
			}
		}
		if !hasLink && ofRun == "" && run.Caller.ID == "" {
			return
		}
		telling.Go(func() (err error) {
			defer panics.AsError(&err)
			if hasLink {
				err = n.links().putOver(ctx, key, run.Late.Key, new(LinkWait))
			}
			for key := range ofRun.All() {
				err = errors.Join(err, n.links().deleteWait(ctx, key))
			}
			if err == nil && run.Caller.ID != "" {
				_, err = answers.Put(ctx, &callers.Owed{Caller: run.Caller, Answer: failure})
			}
			if err == nil && run.Caller.Workflow {
				err = n.wakeDropped(ctx, run.Caller, failure)
			}
			return err
		})
	})
	if err = errors.Join(telling.Wait(), err); err != nil {
		return fmt.Errorf("tell the callers and links of step %s that their events are dropped: %w", step, err)
	}
	return nil
}

// contextOf returns a record's Context, or an empty Context if the record is not signed.
func (n DropNotice) contextOf(rec *backend.Record) (run flow.Context) {
	entered, _, _ := flow.Disclose(rec)
	if flow.HeaderValue(&entered, flow.ContextHeader) == "" {
		return run
	}
	if e, err := event.FromRecord(&entered); err == nil {
		run, _ = n.Signer.RecordedContext(&entered, e)
	}
	return run
}

// eachRecord calls show for each waiting record of a group. It skips dead letters, whose callers and links were already notified.
func (n DropNotice) eachRecord(ctx context.Context, g records.Group, show func(*backend.Record)) error {
	sides := sidelog.New(ctx, n.Backend, func(string) {})
	sources, err := sides.Sources(ctx, []records.Group{g})
	if err != nil {
		return err
	}
	sources = slices.DeleteFunc(sources, func(s sidelog.Source) bool { return s.Purpose == sidelog.DeadLetters })
	var journal join.Survey
	if i := slices.IndexFunc(sources, func(s sidelog.Source) bool { return s.Purpose == sidelog.JoinJournal }); i >= 0 {
		for rec, err := range sides.Unsettled(ctx, sources[i], backend.Position{}) { // first pass: find the consumed parts
			if err != nil {
				return err
			}
			journal.SeeMark(&rec.Record)
		}
	}
	for _, source := range sources {
		for rec, err := range sides.Unsettled(ctx, source, backend.Position{}) {
			if err != nil {
				return err
			}
			if p, isPart := join.PartOf(&rec.Record); !isPart || journal.Waits(&p) {
				show(&rec.Record)
			}
		}
	}
	return nil
}

// wakeDropped tells a waiting workflow run that its call has failed, because the flow that it called was removed.
func (n DropNotice) wakeDropped(ctx context.Context, caller flow.Caller, failure callers.Answer) error {
	key := LinkKey(caller)
	note, err := n.links().Wait(ctx, key)
	if err != nil || note == nil || note.isOver() {
		return err
	}
	return sendToRemoved(ctx, n.Backend, note, key, failure)
}
