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

// Bounds of the backoff for retrying an edit after a transient error.
const (
	minApplyPause = time.Second
	maxApplyPause = 5 * time.Second
)

// transientError is a temporary failure to apply valid files, such as an unavailable backend or a full disk.
type transientError struct{ error }

func (e transientError) Unwrap() error { return e.error }

// maxUnparsed limits the file snapshots that are queued for parsing. When the queue is full, several edits merge into one.
const maxUnparsed = 64

// readEdits starts goroutines that read the files after each change, and registers their cleanup with undo. Files are read
// immediately, even during startup or while an earlier change is being applied. Otherwise a version of a flow could be missed,
// and every version is needed to match stored events to their steps.
func (p *process) readEdits(ctx context.Context, undo *closers) {
	if p.files == nil {
		return
	}
	if len(p.state.Table.Channels) > 0 {
		p.noteVersions(p.set)
	}
	p.unparsed = make(chan *manifest.Snapshot, maxUnparsed)
	p.edited, p.invalid = make(chan *manifest.Set, 1), make(chan error, 1)
	var reading sync.WaitGroup
	ctx, stop := context.WithCancel(ctx)
	undo.add(func() error { stop(); reading.Wait(); return nil })
	reading.Go(func() { panics.Restart(ctx, p.Logger, "watching files", p.takeSnapshots) })
	reading.Go(func() { panics.Restart(ctx, p.Logger, "parsing edits", p.parseSnapshots) })
}

func (p *process) snapshot() *manifest.Snapshot { return p.Loader().Snapshot(p.Paths) }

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
				p.refusal.invalid.Store(&err)
				sendNewest(p.invalid, err)
			}
		}
	}
}

// parseEdit parses a snapshot of the files and, if it is valid, queues the result for p.follow.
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
	p.refusal.invalid.Store(nil)
	sendNewest(p.edited, set)
	return nil
}

// sendNewest sends v on c, replacing any buffered value. c must have capacity 1 and no other sender.
func sendNewest[T any](c chan T, v T) {
	select {
	case <-c:
	default:
	}
	c <- v
}

// noteVersions records the flow versions in set, so that they are known even if newer files arrive before set is applied.
func (p *process) noteVersions(set *manifest.Set) {
	table, _, err := set.Table(manifest.TableOptions{BaseURL: p.base(), UID: uidKey})
	if err != nil {
		return // Do not log the error here, because applying the set reports it.
	}
	if err := p.state.unapplied.add(table); err != nil {
		p.Logger.Warn("cannot write down an edit: after a crash it would count as part of the next one", "error", err)
	}
}

// follow applies the newest files that were read, until ctx ends. Invalid files change nothing.
func (p *process) follow(ctx context.Context) {
	var again <-chan time.Time // retry timer; nil if no retry is pending
	if p.pending != nil {
		again = time.After(0)
	}
	pauses := sleep.Backoff{First: minApplyPause, Max: maxApplyPause}
	for {
		select {
		case <-ctx.Done():
			return
		case <-again:
		case err := <-p.invalid:
			p.notApplied("the files were changed, but not applied; going on as before", err)
			continue
		case p.pending = <-p.edited:
			p.warnRestart(p.pending)
			pauses.Reset()
		}
		if p.applyEdit(ctx, p.pending) {
			again = time.After(pauses.Next())
		} else {
			p.pending, again = nil, nil
		}
	}
}

// applyEdit applies valid files, and reports whether to retry. Storage and flows are applied separately, so that the log message
// can say which of the two failed.
func (p *process) applyEdit(ctx context.Context, set *manifest.Set) (again bool) {
	storageErr := errors.Join(p.useBackends(ctx, set), p.useStore(ctx, set))
	flowsErr := p.reload(ctx, set)
	if flowsErr == nil {
		flowsErr = p.announce()
	}
	p.refusal.applied(errors.Join(storageErr, flowsErr))
	if flowsErr != nil {
		return p.notApplied("the changed flows were not applied; going on with the former flows", errors.Join(storageErr, flowsErr))
	}
	if storageErr != nil {
		return p.notApplied("the flows were applied, but the new storage was not applied; going on with the former storage", storageErr)
	}
	text := "applied the changed files"
	if p.refusal.invalid.Load() != nil {
		text = "applied an earlier edit; the newest files are still refused"
	}
	p.Logger.Info(text, "content", set.String())
	p.reloads.WithLabelValues(reloadApplied).Inc()
	return false
}

// notApplied logs and counts a failed edit, and reports whether to retry it.
func (p *process) notApplied(text string, err error) (again bool) {
	if again = errors.As(err, new(transientError)); again {
		text += ", and trying again"
	}
	p.Logger.Error(text, "error", err)
	p.reloads.WithLabelValues(reloadFailed).Inc()
	return again
}

// warnRestart logs the edited settings that take effect only after a restart.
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
		return transientError{fmt.Errorf("claim-check: payloads go on to the store that they went to before: %w", err)}
	}
	return nil
}

// reload applies the settings, flows and pods in set.
func (p *process) reload(ctx context.Context, set *manifest.Set) error {
	if err := p.checkPods(set); err != nil {
		return err
	}
	if err := p.replica.Use(settings.Of(&set.Config)); err != nil {
		return err
	}
	p.useHistory(&set.Config)
	p.resolver.Set(set.Servers())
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

// announce prints the flow addresses that have not been printed yet, or passes them to p.Announce if that is set.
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
