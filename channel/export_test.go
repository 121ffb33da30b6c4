package channel

import "github.com/sidestep-dev/sidestep/channel/internal/engine"

// NewWith is New with other hooks.
func NewWith(c Config, edit func(*engine.Hooks)) (*Dispatcher, error) {
	return assemble(c, func(d *Dispatcher) engine.Hooks {
		hooks := d.hooks()
		edit(&hooks)
		return hooks
	})
}
