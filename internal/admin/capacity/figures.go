package capacity

// Cost is the CPU time, in microseconds, that one event takes to pass through an entire flow.
type Cost struct {
	On, Mode           string
	Steps              int
	Size               int64
	Dispatcher, Broker float64
	// Rate is the throughput during the measurement, in events per second.
	Rate float64
}

// Resting is the memory and CPU use of an idle dispatcher whose channels have each handled one event.
type Resting struct {
	Channels  int
	Memory    int64   // bytes
	Processor float64 // fraction of a core
}

// Costs returns the measured costs.
func Costs() []Cost { return append([]Cost(nil), costs...) }
