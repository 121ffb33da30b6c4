package flow

// Held returns a View of Table.Held. It is not used for delivery, only to find the join inbox of a held Parallel.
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
	if err != nil { // two objects have the same name, so fall back to an empty View
		v, _ = NewView(0, new(Table), nil)
	}
	return v
}
