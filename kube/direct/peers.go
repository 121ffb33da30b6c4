package direct

import (
	"context"
	"maps"
	"sync"
)

// peers holds the addresses in use, and runs a probing goroutine for each.
type peers struct {
	prober    *prober
	byAddress map[string]*peer
	running   sync.WaitGroup
}

// at returns the peer at an address, and starts probing it if it is new.
func (p *peers) at(ctx context.Context, address string) *peer {
	s := p.byAddress[address]
	if s == nil {
		s = &peer{address: address, lost: make(chan struct{}, 1)}
		ctx, s.stop = context.WithCancel(ctx)
		p.byAddress[address] = s
		p.running.Go(func() { p.prober.keep(ctx, s) })
	}
	return s
}

// keep stops probing and removes every peer whose address is not in the given set.
func (p *peers) keep(used map[string]bool) {
	maps.DeleteFunc(p.byAddress, func(address string, s *peer) bool {
		if !used[address] {
			s.stop()
		}
		return !used[address]
	})
}

// forget removes all peers and waits for their goroutines to exit.
func (p *peers) forget() {
	p.keep(nil)
	p.running.Wait()
}
