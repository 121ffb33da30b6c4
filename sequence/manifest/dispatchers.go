package manifest

// Dispatchers is the section dispatchers of config-sidestep: the range within which the controller scales the dispatchers of a
// cluster. With the zero value, the controller does not scale them.
type Dispatchers struct {
	Min, Max int
}

const (
	// defaultMinDispatchers is two, so that one dispatcher keeps running while the other is updated or has crashed.
	defaultMinDispatchers = 2
	maxDispatchers        = 1000
)

// dispatchers reads the section dispatchers of config-sidestep.
func dispatchers(v value, d *Dispatchers) {
	v.object(fields{
		"min": func(v value) { d.Min = int(v.integer(1, maxDispatchers)) },
		"max": func(v value) { d.Max = int(v.integer(1, maxDispatchers)) },
	})
	switch {
	case d.Max == 0:
		v.problem("say how many dispatchers there may be at most: max: 10")
	case d.Min == 0:
		d.Min = min(defaultMinDispatchers, d.Max)
	case d.Min > d.Max:
		v.problem("min is %d, and more than max, which is %d", d.Min, d.Max)
	}
}
