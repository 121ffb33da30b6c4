package capacity

import (
	"errors"
	"fmt"
	"math"
	"slices"
)

// Busy is the target CPU utilisation of a dispatcher or broker. The headroom is for bursts and for draining a backlog. The
// autoscaler uses the same target.
const Busy = 0.75

// Values of Load.Broker. Embedded is a single process with a built-in store.
const (
	Embedded = "embedded"
	NATS     = "nats"
	Kafka    = "kafka"
)

// Values of Load.Mode, which is the channel's shortCircuit setting: whether events go from step to step without being stored.
const (
	Always    = "Always"
	Never     = "Never"
	Colocated = "Colocated"
)

// Limits on a Load. The measurements cannot be extrapolated beyond them.
const (
	maxEvents   = 1e9
	maxSize     = 5 << 30
	maxSteps    = 1000
	maxChannels = 10_000_000
	maxCores    = 1024
	maxZones    = 100
	maxCopies   = 7
)

// inLog is the size in bytes up to which events go to the log and not the payload store: the default claim-check.threshold.
const inLog = 256 << 10

// Load describes the traffic to plan for.
type Load struct {
	// Events is the number of incoming events per second. Size is the data size of each, in bytes.
	Events float64 `json:"events"`
	Size   int64   `json:"size"`
	// Steps is the number of steps per flow. Each step has its own channel.
	Steps    int `json:"steps"`
	Channels int `json:"channels"`
	// Hottest is the events per second that enter the busiest flow. Zero means that the load is spread evenly.
	Hottest float64 `json:"hottest,omitempty"`
	// Mode is Always, Never or Colocated. Broker is Embedded, NATS or Kafka.
	Mode   string `json:"mode"`
	Broker string `json:"broker"`
	// Cores of each dispatcher and of each broker node.
	Cores int `json:"cores"`
	// Zones is the number of zones that dispatchers and brokers are spread over. The plan tolerates the loss of one zone. With a
	// single zone, it tolerates the loss of one process.
	Zones int `json:"zones"`
	// Copies of each record on the brokers.
	Copies int `json:"copies"`
	// Disk describes each broker's disk. It is ignored for Kafka, which acknowledges writes without an fsync.
	Disk Disk `json:"disk,omitzero"`
}

// Group is a set of identical processes: the dispatchers or the brokers.
type Group struct {
	Number int `json:"number"`
	Cores  int `json:"cores"` // per process
	// Busy is the total number of cores that the group uses.
	Busy float64 `json:"busy"`
	// PerCore is the throughput of one fully used core, in events per second.
	PerCore float64 `json:"eventsPerCore"`
	// Memory is the bytes that each process needs; 0 if that was not measured.
	Memory int64 `json:"memory,omitempty"`
}

// Plan is the resources that a Load needs.
type Plan struct {
	Load        Load  `json:"load"`
	Dispatchers Group `json:"dispatchers"`
	Brokers     Group `json:"brokers"` // none for Embedded
	// Written is the bytes per second written to each replica of the logs or, for large events, to the payload store.
	Written float64 `json:"writtenBytesPerSecond"`
	// Disk is the load on the disks, or nil if writes are not fsynced. DiskBound means that disk load, not CPU, decides the number of
	// brokers.
	Disk      *DiskUse `json:"disk,omitempty"`
	DiskBound bool     `json:"diskBound,omitempty"`
	// Partitions is how many partitions the busiest channel needs so that it overloads no single dispatcher or broker.
	Partitions int `json:"partitions"`
	// Unmeasured lists the plan's assumptions that no measurement backs.
	Unmeasured []string `json:"unmeasured,omitempty"`
}

// ErrTooMuch means that no number of processes of the given size can carry the load.
var ErrTooMuch = errors.New("too much for processes of this size")

func (l *Load) check() error {
	for _, c := range []struct {
		what         string
		is           float64
		minimum, max float64
	}{
		{"events a second", l.Events, 0, maxEvents},
		{"events a second in the busiest flow", l.Hottest, 0, max(l.Events, 0)},
		{"bytes of an event", float64(l.Size), 0, maxSize},
		{"steps", float64(l.Steps), 1, maxSteps},
		{"channels", float64(l.Channels), float64(l.Steps), maxChannels},
		{"cores", float64(l.Cores), 1, maxCores},
		{"zones", float64(l.Zones), 1, maxZones},
		{"copies", float64(l.Copies), 1, maxCopies},
		{"seconds of a sync", l.Disk.Sync.Seconds(), 0, maxSync.Seconds()},
		{"syncs a second of a disk", l.Disk.Syncs, 0, maxSyncs},
		{"bytes a second of a disk", float64(l.Disk.Bytes), 0, maxBytes},
	} {
		if !(c.is >= c.minimum && c.is <= c.max) { // negated so that NaN fails too
			return fmt.Errorf("%s: %v, want %.0f to %.0f", c.what, c.is, c.minimum, c.max)
		}
	}
	if !slices.Contains([]string{Always, Never, Colocated}, l.Mode) {
		return fmt.Errorf("mode %q: want %s, %s or %s", l.Mode, Always, Never, Colocated)
	}
	if _, known := idle[l.Broker]; !known {
		return fmt.Errorf("broker %q: want %s, %s or %s", l.Broker, Embedded, NATS, Kafka)
	}
	return nil
}

// Plan computes the resources that the load needs.
func (l Load) Plan() (*Plan, error) {
	if err := l.check(); err != nil {
		return nil, err
	}
	dispatcher, broker := l.cost()
	p := &Plan{Load: l, Written: l.Events * float64(l.writes()) * float64(l.Size), Partitions: 1}
	p.Dispatchers = Group{Cores: l.Cores, Busy: l.Events * dispatcher / 1e6, PerCore: 1e6 / dispatcher, Memory: l.memory()}
	resting := l.resting()
	usable := float64(l.Cores)*Busy - resting
	if usable <= 0 {
		return nil, fmt.Errorf("%w: %d channels keep %.1f of %d cores busy while nothing comes: give each dispatcher more cores",
			ErrTooMuch, l.Channels, resting, l.Cores)
	}
	if l.Broker == Embedded {
		if p.Dispatchers.Busy > usable {
			return nil, fmt.Errorf("%w: one process with an embedded store carries %.0f such events a second: use a broker, nats or kafka",
				ErrTooMuch, usable*1e6/dispatcher)
		}
		if l.disks() > 1 {
			return nil, fmt.Errorf("%w: the embedded store would need a disk that takes %s: say what yours does, or use a broker",
				ErrTooMuch, l.neededDisk())
		}
		p.Dispatchers.Number = 1
	} else {
		p.Dispatchers.Number = spread(p.Dispatchers.Busy/usable, l.Zones, 2)
		copied := l.Events * broker / 1e6 * float64(l.Copies)
		p.Brokers = Group{Cores: l.Cores, Busy: copied, PerCore: 1e6 / (broker * float64(l.Copies))}
		forCores := l.brokers(copied / (float64(l.Cores) * Busy))
		p.Brokers.Number = max(forCores, l.brokers(l.disks()))
		p.DiskBound = p.Brokers.Number > forCores
		hottest := l.Hottest
		if hottest == 0 {
			hottest = l.Events / max(1, float64(l.Channels/l.Steps))
		}
		p.Partitions = max(1, ceil(hottest*dispatcher/1e6/usable), ceil(hottest*broker/1e6/(float64(l.Cores)*Busy)))
	}
	if l.syncs() {
		p.Disk = l.diskUse(max(1, p.Brokers.Number))
	}
	p.Dispatchers.Busy += resting * float64(p.Dispatchers.Number)
	p.Unmeasured = l.unmeasured(p.Dispatchers.Number)
	return p, nil
}

// brokers returns how many brokers to run, including spares, given how many the load needs.
func (l *Load) brokers(need float64) int {
	if l.Copies == 1 { // add no spare broker, because without replicas it could not take over
		return max(1, ceil(need))
	}
	return spread(need, l.Zones, l.Copies)
}

// spread returns how many processes to run, at least minimum, so that the needed number survives a zone outage. With one zone, it plans
// for losing one process.
func spread(need float64, zones, minimum int) int {
	n := max(minimum, ceil(need))
	for ; ; n++ {
		lost := 1
		if zones > 1 {
			lost = (n + zones - 1) / zones
		}
		if float64(n-lost) >= need {
			return n
		}
	}
}

func ceil(f float64) int { return int(math.Ceil(f - 1e-9)) }

// writes returns how many times an event is written to a log as it passes through its flow.
func (l *Load) writes() int {
	if l.Mode == Never {
		return l.Steps
	}
	return 1
}

// cost returns the CPU time, in microseconds, that one event takes to pass through its flow.
func (l *Load) cost() (dispatcher, broker float64) {
	mode, factor := l.Mode, 1.0
	if mode == Colocated {
		mode, factor = Always, colocated
	}
	// Benchmarks are noisy, so use max() to make sure that a larger event, or an extra step, never comes out cheaper.
	at := func(size int64) (d, b float64) {
		more := float64(l.Steps-1) / (measuredSteps - 1)
		for _, s := range sizes {
			if s > size || s > sizes[0] && s < size && size > inLog {
				continue
			}
			one, many := costOf(l.Broker, mode, 1, s), costOf(l.Broker, mode, measuredSteps, s)
			d = max(d, one.Dispatcher+more*max(0, many.Dispatcher-one.Dispatcher))
			b = max(b, one.Broker+more*max(0, many.Broker-one.Broker))
		}
		return d, b
	}
	low, high := neighbours(l.Size)
	d, b := at(high)
	if l.Size > high {
		more := float64(l.Size) / float64(high)
		return d * more * factor, b * more
	}
	dLow, bLow := at(low)
	part := float64(max(0, l.Size-low)) / float64(high-low)
	d, b = dLow+part*(d-dLow), bLow+part*(b-bLow)
	return d * factor, b
}

// measuredSteps is the number of steps in the longer of the two measured flows.
const measuredSteps = 5

// neighbours returns the two benchmarked event sizes to interpolate between, normally the nearest two. Events above inLog go to the payload
// store, and only the largest size was benchmarked that way. For them it returns the smallest and the largest size.
func neighbours(size int64) (low, high int64) {
	logged := slices.DeleteFunc(slices.Clone(sizes), func(s int64) bool { return s > inLog })
	if size > inLog && len(logged) < len(sizes) {
		return sizes[0], sizes[len(sizes)-1]
	}
	i := 1
	for i < len(logged)-1 && size > logged[i] {
		i++
	}
	return logged[i-1], logged[i]
}

func costOf(broker, mode string, steps int, size int64) Cost {
	i := slices.IndexFunc(costs, func(c Cost) bool {
		return c.On == broker && c.Mode == mode && c.Steps == steps && c.Size == size
	})
	return costs[i] // the generator guarantees that every combination exists
}

// resting returns how many cores an idle dispatcher uses. This grows with the channels, because each dispatcher tracks them all.
func (l *Load) resting() float64 {
	r := idle[l.Broker]
	return r.Processor * float64(l.Channels) / float64(r.Channels)
}

// The memory that a dispatcher may use for events: the default dispatch.byteBudget, plus recently stored payloads.
const (
	budget         = 256 << 20
	recentPayloads = 16 << 20
)

// memory estimates a dispatcher's memory: the measured value, scaled up for more channels, plus the
// memory for events.
func (l *Load) memory() int64 {
	r := idle[l.Broker]
	return int64(float64(r.Memory)*max(1, float64(l.Channels)/float64(r.Channels))) + budget + recentPayloads
}

// A plan carries a warning if its event rate is over manyMore times the benchmarked rate. Brokers batch better at high rates, so the plan
// may then ask for more brokers than needed.
const manyMore = 10

func (l *Load) unmeasured(dispatchers int) (all []string) {
	note := func(is bool, format string, args ...any) {
		if is {
			all = append(all, fmt.Sprintf(format, args...))
		}
	}
	r := idle[l.Broker]
	mode := l.Mode
	if mode == Colocated {
		mode = Always
	}
	note(dispatchers > measuredSharing, "more than %d dispatchers that share brokers: each has to know of all others", measuredSharing)
	note(l.Broker != Embedded && l.Events > manyMore*costOf(l.Broker, mode, measuredSteps, sizes[0]).Rate,
		"so many events at once: brokers then store more of them together, and fewer brokers may do")
	note(l.syncs(), "the disk: its syncs are calculated, and the processor time is that without syncs")
	note(l.Cores > measuredCores, "processes with more than %d cores", measuredCores)
	note(l.Broker != Embedded && l.Copies > 1, "copies: each is counted as much work as the first")
	note(l.Broker != Embedded && l.Zones > 1, "the way between zones, which every copy and every hop may take")
	note(l.Channels > r.Channels, "more than %d channels: memory and idle processor time are taken to grow with them", r.Channels)
	note(l.Mode == Colocated, "how the work is shared between dispatchers and sidecars: all of it is counted for dispatchers")
	note(l.Size > sizes[len(sizes)-1], "events of more than %d KiB", sizes[len(sizes)-1]>>10)
	note(l.Size > inLog, "payload stores other than files")
	note(l.Size > inLog && l.syncs() && l.Broker != Embedded, "the disk of the payload store, which may be that of sidestep-store")
	return all
}
