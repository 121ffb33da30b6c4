package swapbackend

import (
	"fmt"
	"slices"
)

// Place names the member backends that hold a log's records.
type Place struct {
	// Home is the backend that receives new records.
	Home string `json:"home"`
	// Next is the backend that the log is moving to, or "". Publishers switch to it as soon as the move blocks writes on Home.
	Next string `json:"next,omitempty"`
	// Former lists the backends that the log has moved away from, but that still hold unacked records. The oldest comes first.
	Former []string `json:"former,omitempty"`
	// Ordered is true if the log must be drained on one backend before it is read from the next.
	Ordered bool `json:"ordered,omitempty"`
	// Partitions is the number of partitions that receive new records. 0 means 1. See backend.Partition.
	Partitions int `json:"partitions,omitempty"`
	// Growing is the target number of partitions while some are being added, and otherwise 0. New partitions and their groups are
	// created before they receive records.
	Growing int `json:"growing,omitempty"`

	named bool // true if assigned by Set, false for the default from Config.Home
}

// All returns the backends that may have records, the oldest first.
func (p Place) All() []string {
	all := append(slices.Clone(p.Former), p.Home)
	if p.Next != "" {
		all = append(all, p.Next)
	}
	return all
}

// takers returns the backends that new records may go to: the current one, and then the target of a move, if any.
func (p Place) takers() []string {
	if p.Next == "" {
		return []string{p.Home}
	}
	return []string{p.Home, p.Next}
}

// read returns the backends to receive from. To keep its order, an ordered log is read only from the oldest backend.
func (p Place) read() []string {
	if p.Ordered {
		return p.All()[:1]
	}
	return p.All()
}

// Moving reports whether a move is in progress.
func (p Place) Moving() bool { return p.Next != "" || len(p.Former) > 0 }

// Location names the backend that has a log's oldest records. If a move is pending or in progress, it also names the target.
func (b *Backend) Location(log string) (at, target string) {
	all := b.Place(log).All()
	if len(all) > 1 {
		return all[0], all[len(all)-1]
	}
	if home := b.home(log); home != all[0] {
		target = home
	}
	return all[0], target
}

// Equal reports whether p and q have the same backends in the same roles, and the same ordering and partition counts.
func (p Place) Equal(q Place) bool {
	return p.Home == q.Home && p.Next == q.Next && p.Ordered == q.Ordered && slices.Equal(p.Former, q.Former) &&
		p.Partitions == q.Partitions && p.Growing == q.Growing
}

// check rejects duplicate or unknown backend names. It tolerates an unknown backend that an unordered log has already moved away from. We
// cannot read the records left there, but only an ordered log would have to wait for them.
func (p Place) check(known func(string) bool) error {
	seen := map[string]bool{}
	for _, name := range p.All() {
		if !known(name) && (p.Ordered || !slices.Contains(p.Former, name)) {
			return fmt.Errorf("there is no backend %q", name)
		}
		if seen[name] {
			return fmt.Errorf("backend %q is named twice", name)
		}
		seen[name] = true
	}
	return nil
}
