package join

import "strings"

// Taker records which branch step accepted an event that it will answer later, through a link or as a nested flow. It is needed
// because an edit may replace the step before the answer arrives.
type Taker struct {
	// Name is the step's part name. For Branches, see Piece.Branches.
	Name, Branches string
}

// Takers holds a Taker for some of an event's Tickets. It is stored separately because older releases reject extra ticket fields:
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

// With returns the list with t set as the flow's Taker.
func (all Takers) With(flow string, t Taker) Takers {
	list := append(Tickets(all).others(flow), prefixOf(flow)+encodeText(t.Name)+"."+t.Branches)
	return Takers(strings.Join(list[max(0, len(list)-maxTickets):], ","))
}

// Without returns the list without the flow's Taker.
func (all Takers) Without(flow string) Takers { return Takers(Tickets(all).Without(flow)) }
