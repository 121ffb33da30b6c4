package capacity

// Cost is the processor time of an event's whole way, in microseconds.
type Cost struct {
	On, Mode           string
	Steps              int
	Size               int64
	Dispatcher, Broker float64
	// Rate is how many events a second there were meanwhile.
	Rate float64
}

// Resting is the memory and processor time of a dispatcher with so many channels that have each had
// an event, and get none now.
type Resting struct {
	Channels  int
	Memory    int64   // bytes
	Processor float64 // of a core
}

// Costs returns the measured costs.
func Costs() []Cost { return append([]Cost(nil), costs...) }
