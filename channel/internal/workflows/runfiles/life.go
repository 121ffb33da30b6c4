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

// A run's files expire unless they are renewed, so they are renewed whenever the run is stored. They need no renewal while the run waits.
// Its record is unacked then, and the payload store keeps an expired file as long as any record from before the expiry is unacked.

// Renew keeps a run's files from expiring, and signs their references with the current key. It returns the run with an attribute that says
// when to renew next. The run is valid even after an error, and the attribute then says "now".
func (s Store) Renew(ctx context.Context, run *event.Event, files []*workflow.File) (_ *event.Event, err error) {
	if s.Claims == nil {
		return run, nil
	}
	left := workflow.MaxLife
	for _, f := range files {
		claim, lost := s.claimOf(f)
		if lost != nil {
			_, header, _ := strings.Cut(f.Claim, " ")
			// The file's reference may be signed with a key that this process lacks. Try to keep the file, in case the key is restored.
			_ = s.Claims.Room().RenewOfOtherKey(ctx, header)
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
	return run.With(event.Attribute{Name: payload.RenewAttribute, Value: strconv.FormatInt(time.Now().Add(left/2).Unix(), 10)}), payload.Error(err)
}

// WithoutFiles returns a copy of a stored run, marked so that its files are not renewed or deleted.
func WithoutFiles(run *event.Event) *event.Event { return run.Drop(payload.RenewAttribute) }

// Owned returns the payloads that only this run uses, keyed by object name. Several files may share one object.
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

// maxListed limits the files listed in a history entry, so that the entry fits easily in one record.
const maxListed = 1000

// ForHistory lists the files to delete if the run is later erased from history, even those that have signed URLs. Files that may still be
// needed are counted but not listed. These are shared files, an output that another flow may need (passedOn, or nil), and all files of an
// unfinished run.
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

// KeepLinked keeps a finished run's files until their signed URLs expire.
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
	due := run.Get(payload.RenewAttribute)
	if due == "" || r.Claims == nil {
		return run, nil
	}
	if at, _ := strconv.ParseInt(due, 10, 64); time.Now().Unix() < at {
		return run, nil
	}
	// There is no need to verify the run's signature. Each file reference has its own signature, and renewing only delays deletion.
	files, err := filesOf(ctx, run)
	if len(files) == 0 {
		return run, err
	}
	return Store{Claims: r.Claims, Channel: c}.Renew(ctx, run, files)
}

type Discarder struct {
	Claims   *payload.Claims
	Signer   *flow.Signer
	Discards *payload.Discards
}

// Cancelled deletes the files of a run that was cancelled. Files that it cannot find are left to the sweeper.
func (d Discarder) Cancelled(ctx context.Context, c *flow.Channel, run *event.Event) {
	if run.Get(payload.RenewAttribute) == "" || !d.Signer.IsStoredRun(c, run) {
		return
	}
	files, _ := filesOf(ctx, run)
	for _, p := range (Store{Claims: d.Claims, Channel: c}).Owned(files) {
		d.Discards.Add(p, payload.Settled{})
	}
}

// filesOf lists the files of a stored run. It returns only errors that are worth retrying.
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
