package join

import "strings"

// Taker is the step of a branch that has taken an event, and answers later: by a link, or as a nested flow. By then an
// edit may have put another step in its place.
type Taker struct {
	// Name is the name of its part. Branches are as in Piece.
	Name, Branches string
}

// Takers has a Taker for some of an event's Tickets. They are apart, as older releases refuse a longer ticket:
//
//	<flow>.<name>.<branches>,...
type Takers string

// Find returns the Taker for a flow.
func (all Takers) Find(flow string) (t Taker, ok bool) {
	if all == "" {
		return t, false
	}
	prefix := prefixOf(flow)
	for one := range strings.SplitSeq(string(all), ",") {
		if f := strings.Split(one, "."); strings.HasPrefix(one, prefix) && len(f) == 3 {
			return Taker{Name: decodeText(f[1]), Branches: f[2]}, true
		}
	}
	return t, false
}

// With returns all with t as the Taker for a flow.
func (all Takers) With(flow string, t Taker) Takers {
	list := append(Tickets(all).others(flow), prefixOf(flow)+encodeText(t.Name)+"."+t.Branches)
	return Takers(strings.Join(list[max(0, len(list)-maxTickets):], ","))
}

// Without returns all without the Taker for a flow.
func (all Takers) Without(flow string) Takers { return Takers(Tickets(all).Without(flow)) }
