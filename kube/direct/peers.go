package direct

import (
	"cmp"
	"context"
	"maps"
	"net"
	"sync"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/servers"
)

// peers holds the addresses in use, and runs a probing goroutine for each.
type peers struct {
	prober    *prober
	byAddress map[string]*peer
	view      *servers.View
	groups    map[string]*servers.Group // by name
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

// group sets the addresses of the named server group, and creates the group if needed. It marks the name and the addresses in the set
// "used". Whatever is not marked there is later removed by p.keep.
func (p *peers) group(ctx context.Context, name string, addresses []string, podNames map[string]string, used map[string]bool) (_ *servers.Group, all []*peer) {
	var pods []servers.Pod
	for _, address := range addresses {
		s := p.at(ctx, address)
		ip, _, _ := net.SplitHostPort(address)
		// Include the group's name in the ID, because one Knative activator serves many namespaces. Otherwise the load that we show for it
		// would include the calls of other namespaces.
		pods = append(pods, servers.Pod{ID: name + " " + address, Name: cmp.Or(podNames[ip], address), Address: address, Probe: s})
		all, used[address] = append(all, s), true
	}
	if used[name] = true; p.groups[name] == nil {
		p.groups[name] = p.view.NewGroup()
	}
	p.groups[name].Update(pods)
	return p.groups[name], all
}

// keep forgets the servers and server groups that are no longer used, and stops probing those servers. The set has both group names and
// server addresses.
func (p *peers) keep(used map[string]bool) {
	for name, g := range p.groups {
		if !used[name] {
			g.Update(nil)
			delete(p.groups, name)
		}
	}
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
