package main

import (
	"cmp"
	"context"
	"slices"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/generate"
)

// groups splits the contenders into sets that are measured together: one per class if inTurns is set, else one per contender.
func groups(wanted []contender, inTurns bool) [][]contender {
	var out [][]contender
	for _, c := range wanted {
		at := slices.IndexFunc(out, func(g []contender) bool { return inTurns && c.class != "" && g[0].class == c.class })
		if at < 0 {
			out = append(out, []contender{c})
			continue
		}
		out[at] = append(out[at], c)
	}
	return out
}

// inTurns measures running contenders in short alternating turns. A slowdown of the machine then affects all of them alike, and
// cancels out in their ratio.
func inTurns(ctx context.Context, pairs []*pair, l loads) ([]sample, error) {
	n := 1
	if len(pairs) > 1 {
		n = l.turns
	}
	for _, phase := range []struct {
		parts int
		do    func(*pair) error
	}{
		{1, func(p *pair) error { return p.warm(ctx, l) }},
		{n, func(p *pair) error { return p.timeHops(ctx, l.hops.Part(n)) }},
		{1, func(p *pair) (err error) { p.before, err = p.used(ctx); return err }},
		{n, func(p *pair) error { return p.carry(ctx, l, n) }},
		{1, func(p *pair) (err error) { p.after, err = p.used(ctx); return err }},
		{n, func(p *pair) error { return p.timeAlone(ctx, l, n) }},
	} {
		for part := range phase.parts {
			order := slices.Clone(pairs)
			if part%2 == 1 {
				slices.Reverse(order) // so that no contender always follows the same one
			}
			for _, p := range order {
				if err := phase.do(p); err != nil {
					return nil, p.explain(err)
				}
			}
		}
	}
	out := make([]sample, len(pairs))
	for i, p := range pairs {
		s, err := p.sample(ctx)
		if err != nil {
			return nil, err
		}
		out[i] = s
	}
	return out, nil
}

func (p *pair) warm(ctx context.Context, l loads) error {
	if p.contender.ingress {
		_, err := p.gen.Accept(ctx, l.ingressWarm)
		return err
	}
	_, err := p.gen.Closed(ctx, l.warm)
	return err
}

// timeHops sends events through all steps one at a time. It does nothing for contenders without hops.
func (p *pair) timeHops(ctx context.Context, l generate.Load) error {
	if p.contender.ingress || p.contender.arrivals {
		return nil
	}
	r, err := p.gen.Sequential(ctx, l)
	p.hops += r.Events
	return err
}

// carry runs 1/n of the load that measures throughput and CPU time.
func (p *pair) carry(ctx context.Context, l loads, n int) error {
	load, run := l.flow, p.gen.Closed
	if p.contender.ingress {
		load, run = l.ingressFor, p.gen.Accept
	}
	load.Clients = cmp.Or(p.contender.clients, load.Clients)
	r, err := run(ctx, load.Part(n))
	p.load.Add(r)
	return err
}
