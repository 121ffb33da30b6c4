package flow

// Held returns a View of Table.Held. Nothing is delivered by it: it finds the inbox of a held Parallel's join.
func (v *View) Held() *View { return v.heldView() }

// viewOfHeld works on copies, as a View writes into its table, and others are reading t.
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
	if err != nil { // two objects claim one name, so neither can be found
		v, _ = NewView(0, new(Table), nil)
	}
	return v
}
