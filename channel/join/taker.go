package join

import "strings"

// Taker identifies the step in a Parallel's branch that accepted an event and will answer it later. It is recorded because a
// change to the Parallel may replace the step before the answer arrives.
type Taker struct {
	// Name is the step's name. Branches lists the Parallel's branches when the step accepted the event, in the format of flow.Steps.
	Name, Branches string
}

// Takers records, for each Parallel that an event is in, which step has promised to answer the event later. It is encoded separately from
// Tickets, because older releases reject a ticket with extra fields. The format is:
//
//	<flow>.<name>.<branches>,...
type Takers string

// Find returns the entry for the Parallel named flow.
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

// With returns the list with t as the entry for the named Parallel.
func (all Takers) With(flow string, t Taker) Takers {
	list := append(Tickets(all).others(flow), prefixOf(flow)+encodeText(t.Name)+"."+t.Branches)
	return Takers(strings.Join(list[max(0, len(list)-maxTickets):], ","))
}

// Without returns the list without the entry for the named Parallel.
func (all Takers) Without(flow string) Takers { return Takers(Tickets(all).Without(flow)) }
