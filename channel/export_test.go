package channel

import "github.com/sidestep-dev/sidestep/channel/internal/engine"

// NewWith returns a variant of New that lets the given function change the engine's hooks.
func NewWith(edit func(*engine.Hooks)) func(Config) (*Dispatcher, error) {
	return func(c Config) (*Dispatcher, error) {
		return assemble(c, func(d *Dispatcher) engine.Hooks {
			hooks := d.hooks()
			edit(&hooks)
			return hooks
		})
	}
}
