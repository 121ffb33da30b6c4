package runfiles

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// The sweeper leaves a payload while a record is unsettled that was stored before the payload expired. So a file lives as long as its
// run if it is renewed before each record of that run, as the payload of any event is.

// renewAttribute is on a stored run with files. It has the Unix time from which a new record has to renew them. Until then nobody needs
// to look into the run.
const renewAttribute = "sidesteprenew"

// Renew renews the files whose time runs short, and signs all with the current key. It returns their run's event with the time of the next
// renewal, also after an error: that time is then now.
func (s Store) Renew(ctx context.Context, run *event.Event, files []*workflow.File) (_ *event.Event, err error) {
	if s.Claims == nil {
		return run, nil
	}
	left := workflow.MaxLife
	for _, f := range files {
		claim, lost := s.claimOf(f)
		if lost != nil {
			_, header, _ := strings.Cut(f.Claim, " ")
			_ = s.Claims.Room().RenewOfOtherKey(ctx, header) // its key may come back; else the task that needs it will say so
			continue
		}
		if claim, err = s.Claims.Room().Carry(ctx, claim, claim.Owner); err == nil {
			err = s.setClaim(f, claim)
		}
		if err != nil {
			left = 0
			break
		}
		left = min(left, time.Until(claim.Expires))
	}
	return run.With(event.Attribute{Name: renewAttribute, Value: strconv.FormatInt(time.Now().Add(left/2).Unix(), 10)}), payload.Error(err)
}

// WithoutFiles returns a stored run whose files Renewer and Discarder leave alone.
func WithoutFiles(run *event.Event) *event.Event { return run.Drop(renewAttribute) }

// Owned returns the payloads of the files that nothing needs but their run, by their objects. Several files may have one.
func (s Store) Owned(files []*workflow.File) map[string]event.Payload {
	owned, others := map[string]event.Payload{}, []string{}
	for _, f := range files {
		if claim, err := s.claimOf(f); err == nil {
			if owned[claim.Object] = s.Claims.Claimed(claim, false); f.Shared || time.Now().Before(f.LinkedUntil) {
				others = append(others, claim.Object)
			}
		}
	}
	for _, object := range others {
		delete(owned, object)
	}
	return owned
}

// maxListed keeps an entry of history well within one record.
const maxListed = 1000

// ForHistory lists the files that may be erased with a run that has ended, and counts the others. Unlike Owned it includes those with
// signed URLs. passedOn is the run's output if another flow may get that, else nil.
func (s Store) ForHistory(files []*workflow.File, ended bool, passedOn event.Payload) *history.Files {
	out, needed := new(history.Files), map[string]bool{}
	for _, f := range files {
		if f.LinkedUntil.After(out.LinkedUntil) {
			out.LinkedUntil = f.LinkedUntil
		}
		if !ended {
			out.Others++
		} else if claim, err := s.claimOf(f); err != nil {
			out.Others++
		} else {
			object := claim.Store + " " + claim.Object
			needed[object] = needed[object] || f.Shared || claim.Object == payload.Object(passedOn)
		}
	}
	for object, isNeeded := range needed {
		if isNeeded || len(out.Own) == maxListed {
			out.Others++
		} else {
			out.Own = append(out.Own, object)
		}
	}
	return out
}

// KeepLinked keeps the files of a run that has ended for as long as their signed URLs are valid.
func (s Store) KeepLinked(ctx context.Context, files []*workflow.File) error {
	for _, f := range files {
		if claim, err := s.claimOf(f); err == nil && f.LinkedUntil.After(claim.Expires) {
			if _, err := s.Claims.Room().Link(ctx, claim, time.Until(f.LinkedUntil)); errors.Is(err, claimcheck.ErrUnavailable) {
				return err
			}
		}
	}
	return nil
}

// Renewer keeps the files of stored runs from expiring. Claims may be nil.
type Renewer struct{ Claims *payload.Claims }

// RenewRun implements payload.RunRenewer.
func (r Renewer) RenewRun(ctx context.Context, c *flow.Channel, run *event.Event) (*event.Event, error) {
	due := run.Get(renewAttribute)
	if due == "" || r.Claims == nil {
		return run, nil
	}
	if at, _ := strconv.ParseInt(due, 10, 64); time.Now().Unix() < at {
		return run, nil
	}
	files, err := filesOf(ctx, run) // the run need not be ours: its claims are signed, and could only delay the sweeper
	if len(files) == 0 {
		return run, err
	}
	return Store{Claims: r.Claims, Channel: c}.Renew(ctx, run, files)
}

// Discarder deletes the files of stored runs.
type Discarder struct {
	Claims   *payload.Claims
	Signer   *flow.Signer
	Discards *payload.Discards
}

// Cancelled deletes the files of a run that was cancelled. Files that it cannot find are left to the sweeper.
func (d Discarder) Cancelled(ctx context.Context, c *flow.Channel, run *event.Event) {
	if run.Get(renewAttribute) == "" || !d.Signer.IsStoredRun(c, run) {
		return
	}
	files, _ := filesOf(ctx, run)
	for _, p := range (Store{Claims: d.Claims, Channel: c}).Owned(files) {
		d.Discards.Add(p, payload.Settled{})
	}
}

// filesOf fails only if it is worth another attempt.
func filesOf(ctx context.Context, run *event.Event) (files []*workflow.File, _ error) {
	if payload.Lost(run.Payload) != nil {
		return nil, nil
	}
	saved := run.Payload
	if saved == nil {
		saved = text(run.Data)
	}
	from, err := saved.Open(ctx)
	if err == nil {
		defer from.Close()
		files, err = workflow.FilesIn(from)
	}
	if errors.Is(err, event.ErrPayloadUnavailable) || ctx.Err() != nil {
		return nil, errors.Join(err, ctx.Err())
	}
	return files, nil
}
