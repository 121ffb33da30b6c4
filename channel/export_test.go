package channel

import "github.com/sidestep-dev/sidestep/channel/internal/engine"

// NewWith is New with other rooms.
func NewWith(c Config, edit func(*engine.Rooms)) (*Dispatcher, error) {
	return assemble(c, func(d *Dispatcher) engine.Rooms {
		rooms := d.rooms()
		edit(&rooms)
		return rooms
	})
}
