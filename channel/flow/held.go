package flow

// Held returns a View of the channels that were removed but still have events. Use it only to find a removed flow's join, which must still
// be told when one of its branches fails.
func (v *View) Held() *View { return v.heldView() }

// viewOfHeld builds a View of t.Held. It copies the channels, because NewView modifies its table and t is read concurrently.
func viewOfHeld(t *Table) *View {
	held := new(Table)
	for _, c := range t.Held {
		own := *c
		own.Hosts, own.Subscriptions = nil, nil
		for _, s := range c.Subscriptions {
			own.Subscriptions = append(own.Subscriptions, new(*s))
		}
		held.Channels = append(held.Channels, &own)
	}
	v, err := NewView(0, held, nil)
	if err != nil { // NewView fails on duplicate names; use an empty View then
		v, _ = NewView(0, new(Table), nil)
	}
	return v
}
