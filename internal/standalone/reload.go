package standalone

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/settings"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Values of the label result of sidestep_reloads_total.
const (
	reloadApplied = "applied"
	reloadFailed  = "failed"
)

// changed reads the files again. Invalid files change nothing.
func (p *process) changed(ctx context.Context) {
	set, err := p.load()
	if err == nil && len(set.NeverMatch) > 0 {
		err = set.NeverMatch
	}
	if err == nil {
		p.warnRestart(set)
		err = errors.Join(p.useBackends(ctx, set), p.useStore(ctx, set), p.reload(ctx, set))
	}
	if err == nil {
		err = p.announce()
	}
	if err != nil {
		p.Logger.Error("the files were changed, but not applied; going on as before", "error", err)
		p.reloads.WithLabelValues(reloadFailed).Inc()
		return
	}
	p.filled = withContent(set.Files)
	p.Logger.Info("applied the changed files", "content", set.String())
	p.reloads.WithLabelValues(reloadApplied).Inc()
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
	url, err := p.claimURL(set.Config.ClaimCheck.Store)
	if err == nil {
		err = p.claims.Use(ctx, url)
	}
	if err != nil {
		return fmt.Errorf("claim-check: payloads go on to the store that they went to before: %w", err)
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
	err := p.reconciler.apply(ctx, set.Config.Dispatch.DrainOnDelete,
		func(uid func(kind, namespace, name string) string) (table *channel.Table, err error) {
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
