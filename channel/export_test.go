package channel

import "github.com/sidestep-dev/sidestep/channel/internal/engine"

// NewWith returns a New that edits the hooks.
func NewWith(edit func(*engine.Hooks)) func(Config) (*Dispatcher, error) {
	return func(c Config) (*Dispatcher, error) {
		return assemble(c, func(d *Dispatcher) engine.Hooks {
			hooks := d.hooks()
			edit(&hooks)
			return hooks
		})
	}
}
