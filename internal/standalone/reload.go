package standalone

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/settings"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Values of the label result of sidestep_reloads_total.
const (
	reloadApplied = "applied"
	reloadFailed  = "failed"
)

// An edit that failed for a passing reason is applied again, after pauses between these two.
const (
	applyAgain    = time.Second
	applyAgainMax = 5 * time.Second
)

// passingError is a failure to apply valid files that can end by itself: a backend is away, or a disk is full.
type passingError struct{ error }

func (e passingError) Unwrap() error { return e.error }

// mostUnparsed limits the snapshots of the files that wait in memory. Beyond it several edits count as one.
const mostUnparsed = 64

// readEdits reads the files after each edit, from now until undo. It waits neither for the start nor for an edit that is
// being parsed or applied: each can take long enough for several more edits, and events need each version to find their steps.
func (p *process) readEdits(ctx context.Context, undo *closers) {
	if p.files == nil {
		return
	}
	if len(p.state.Table.Channels) > 0 {
		p.noteVersions(p.set)
	}
	p.unparsed = make(chan *manifest.Snapshot, mostUnparsed)
	p.edited, p.invalid = make(chan *manifest.Set, 1), make(chan error, 1)
	var reading sync.WaitGroup
	ctx, stop := context.WithCancel(ctx)
	undo.add(func() error { stop(); reading.Wait(); return nil })
	reading.Go(func() { panics.Restart(ctx, p.Logger, "watching files", p.takeSnapshots) })
	reading.Go(func() { panics.Restart(ctx, p.Logger, "parsing edits", p.parseSnapshots) })
}

func (p *process) snapshot() *manifest.Snapshot { return manifest.Loader{Env: p.Env}.Snapshot(p.Paths) }

func (p *process) takeSnapshots(ctx context.Context) {
	p.files.run(ctx, p.Logger, func() {
		select {
		case p.unparsed <- p.snapshot():
		case <-ctx.Done():
		}
	})
}

func (p *process) parseSnapshots(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case files := <-p.unparsed:
			if err := p.parseEdit(files); err != nil {
				sendNewest(p.invalid, err)
			}
		}
	}
}

// parseEdit hands the files to follow if they are valid.
func (p *process) parseEdit(files *manifest.Snapshot) error {
	if err := emptied(p.filled, files); err != nil {
		return err
	}
	set, err := files.Parse()
	if err != nil {
		return err
	}
	if p.notice(set); len(set.NeverMatch) > 0 {
		return set.NeverMatch
	}
	p.filled = withContent(files)
	p.noteVersions(set)
	sendNewest(p.edited, set)
	return nil
}

// sendNewest replaces what waits in c, which has room for one value and no other sender.
func sendNewest[T any](c chan T, v T) {
	select {
	case <-c:
	default:
	}
	c <- v
}

// noteVersions notes the versions of the flows in a set, which a later set may overtake.
func (p *process) noteVersions(set *manifest.Set) {
	table, _, err := set.Table(manifest.TableOptions{BaseURL: p.base(), UID: uidKey})
	if err != nil {
		return // applying the set reports it
	}
	if err := p.state.unapplied.add(table); err != nil {
		p.Logger.Warn("cannot write down an edit: after a crash it would count as part of the next one", "error", err)
	}
}

// follow applies the newest files that were read, until ctx ends. Invalid files change nothing.
func (p *process) follow(ctx context.Context) {
	var last *manifest.Set     // the last valid files, until they are applied
	var again <-chan time.Time // nil: nothing is to be applied again
	pauses := sleep.Backoff{First: applyAgain, Max: applyAgainMax}
	for {
		select {
		case <-ctx.Done():
			return
		case <-again:
		case err := <-p.invalid:
			p.notApplied("the files were changed, but not applied; going on as before", err)
			continue
		case last = <-p.edited:
			p.warnRestart(last)
			pauses.Reset()
		}
		if p.applyEdit(ctx, last) {
			again = time.After(pauses.Next())
		} else {
			last, again = nil, nil
		}
	}
}

// applyEdit applies valid files, and reports whether that is to be tried again. Storage and flows are applied
// separately, so the log says which of them has failed.
func (p *process) applyEdit(ctx context.Context, set *manifest.Set) (again bool) {
	storageErr := errors.Join(p.useBackends(ctx, set), p.useStore(ctx, set))
	flowsErr := p.reload(ctx, set)
	if flowsErr == nil {
		flowsErr = p.announce()
	}
	if flowsErr != nil {
		return p.notApplied("the changed flows were not applied; going on with the former flows", errors.Join(storageErr, flowsErr))
	}
	if storageErr != nil {
		return p.notApplied("the flows were applied, but the new storage was not applied; going on with the former storage", storageErr)
	}
	p.Logger.Info("applied the changed files", "content", set.String())
	p.reloads.WithLabelValues(reloadApplied).Inc()
	return false
}

// notApplied logs and counts a failed edit, and reports whether it is to be tried again.
func (p *process) notApplied(text string, err error) (again bool) {
	if again = errors.As(err, new(passingError)); again {
		text += ", and trying again"
	}
	p.Logger.Error(text, "error", err)
	p.reloads.WithLabelValues(reloadFailed).Inc()
	return again
}

// warnRestart names the edited settings that only a restart applies.
func (p *process) warnRestart(set *manifest.Set) {
	if keys := set.Config.NeedRestart(&p.set.Config); len(keys) > 0 {
		p.Logger.Warn("what was changed is applied with a restart, and not before", "changed", strings.Join(keys, ", "))
	}
}

// useBackends begins to move logs to the backends that the files name.
func (p *process) useBackends(ctx context.Context, set *manifest.Set) error {
	if err := p.brokers.use(ctx, &set.Config); err != nil {
		return fmt.Errorf("all channels stay on the backends that they are on, until this one can be used: %w", err)
	}
	return nil
}

// useStore makes new payloads go to the store that the files name.
func (p *process) useStore(ctx context.Context, set *manifest.Set) error {
	if err := p.claims.Use(ctx, p.claimURL(set.Config.ClaimCheck.Store)); err != nil {
		return passingError{fmt.Errorf("claim-check: payloads go on to the store that they went to before: %w", err)}
	}
	return nil
}

// reload applies a set.
func (p *process) reload(ctx context.Context, set *manifest.Set) error {
	if err := p.checkPods(set); err != nil {
		return err
	}
	if err := p.replica.Use(settings.Of(&set.Config)); err != nil {
		return err
	}
	p.useHistory(&set.Config)
	var table *channel.Table
	err := p.reconciler.apply(ctx, set.Config.Dispatch.DrainOnDelete,
		func(uid func(kind, namespace, name string) string) (_ *channel.Table, err error) {
			table, p.addresses, err = set.Table(manifest.TableOptions{
				BaseURL: p.base(),
				UID:     uid,
			})
			if err == nil && p.Flow != nil {
				err = p.Flow.Amend(table, uid)
			}
			return table, err
		})
	if err != nil {
		return err
	}
	p.scheduler.Use(table)
	names := set.ServiceNames()
	p.names.Store(&names)
	return p.replica.SetPods(podMap(set, p.Zone))
}

// announce prints the addresses that are new.
func (p *process) announce() error {
	fresh := slices.DeleteFunc(slices.Clone(p.addresses), func(a manifest.Address) bool {
		return slices.Contains(p.printed, a)
	})
	p.printed = p.addresses
	if p.Announce != nil {
		for _, a := range fresh {
			p.Announce(a)
		}
		return nil
	}
	return printAddresses(p.Stdout, fresh, p.JSON)
}
