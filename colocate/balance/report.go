package balance

import (
	"strconv"
	"time"
)

// Header is the response header that a [Report] travels in.
const Header = "Endpoint-Load-Metrics"

// Limits of a report. A report that exceeds them is refused as a whole.
const (
	// MaxReportBytes bounds the header's value.
	MaxReportBytes = 8 << 10
	// MaxSteps is the maximum number of steps in one report.
	MaxSteps = 64
	// MaxStepName bounds a step's name, in bytes.
	MaxStepName = 64
	// MaxCount is the maximum value of Load.InFlight, Load.Queue and Load.Limit.
	MaxCount = 1 << 20
	// MaxTime is the maximum of any duration in a report.
	MaxTime = time.Hour
)

// Report is the load report that a pod sends with each answer.
type Report struct {
	// Elapsed is the time that the chain spent in the pod, from the last byte of the request to the first byte of the answer; 0
	// if not reported. The rest of the request's duration is network time.
	Elapsed time.Duration
	// Steps holds the load of each step in the pod, not counting the request that is being answered.
	Steps []Load
}

// Load is the reported load of one step. Load is reported per step, not per pod, because each step has its own concurrency limit.
type Load struct {
	// Step is the step's name within the pod: ASCII letters, digits, "-", "_" and ".".
	Step string
	// InFlight counts running calls, and Queue the calls waiting for a slot. Limit is the number of slots; 0 if unknown.
	InFlight, Queue, Limit int
	// ServiceTime is the average duration of a call, excluding its wait for a slot; 0 if unknown.
	ServiceTime time.Duration
}

// Our metrics are named sidestep.elapsed and sidestep.<step>.<field>. Load reports use the ORCA format, which puts such custom metrics
// under "named_metrics".
const (
	namedMetrics = "named_metrics."
	ours         = "sidestep."
	elapsedName  = "elapsed"
)

// field identifies one numeric field of a Load.
type field uint8

const (
	inFlight field = 1 << iota
	queue
	limit
	serviceTime
)

type fieldName struct {
	field
	name string
}

var fields = [...]fieldName{{inFlight, "in_flight"}, {queue, "queue"}, {limit, "limit"}, {serviceTime, "service_time"}}

// AppendText appends a report as the TEXT form of ORCA. Steps whose names are not valid, and steps
// beyond MaxSteps, are left out. It allocates only to grow dst.
//
// ORCA specifies "name=value", but Envoy reads only "name:value". AppendText writes Envoy's form; [ParseReport] accepts both.
func AppendText(dst []byte, r *Report) []byte {
	dst = append(dst, "TEXT "...)
	first := true
	r.metrics(func(named bool, step, name string, v float64) {
		if !first {
			dst = append(dst, ',')
		}
		first = false
		if named {
			dst = append(dst, namedMetrics...)
		}
		dst = append(appendName(dst, step, name), ':')
		dst = strconv.AppendFloat(dst, v, 'g', 6, 64)
	})
	return dst
}

// AppendJSON appends a report as the JSON form of ORCA, see [AppendText].
func AppendJSON(dst []byte, r *Report) []byte {
	dst = append(dst, "JSON {"...)
	named := 0
	r.metrics(func(isNamed bool, step, name string, v float64) {
		switch {
		case isNamed && named == 0:
			dst = append(dst, `,"named_metrics":{"`...)
		case isNamed:
			dst = append(dst, `,"`...)
		default:
			dst = append(dst, '"')
		}
		if isNamed {
			named++
		}
		dst = append(appendName(dst, step, name), `":`...)
		dst = strconv.AppendFloat(dst, v, 'g', 6, 64)
	})
	if named > 0 {
		dst = append(dst, '}')
	}
	return append(dst, '}')
}

func appendName(dst []byte, step, name string) []byte {
	if step != "" {
		dst = append(append(append(dst, ours...), step...), '.')
	}
	return append(dst, name...)
}

// metrics calls f with every metric of a report: first the standard utilization metric, then Sidestep's custom ("named") ones.
func (r *Report) metrics(f func(named bool, step, name string, v float64)) {
	f(false, "", "application_utilization", r.utilization())
	if r.Elapsed > 0 {
		f(true, "", ours+elapsedName, r.Elapsed.Seconds())
	}
	steps := r.Steps
	if len(steps) > MaxSteps {
		steps = steps[:MaxSteps]
	}
	for i := range steps {
		s := &steps[i]
		if !validStep(s.Step) {
			continue
		}
		f(true, s.Step, "in_flight", float64(s.InFlight))
		f(true, s.Step, "queue", float64(s.Queue))
		f(true, s.Step, "limit", float64(s.Limit))
		f(true, s.Step, "service_time", s.ServiceTime.Seconds())
	}
}

// utilization returns (running + waiting calls) / slots for the busiest step. Only third-party load balancers use this metric.
func (r *Report) utilization() (most float64) {
	for i := range r.Steps {
		if s := &r.Steps[i]; s.Limit > 0 {
			most = max(most, float64(s.InFlight+s.Queue)/float64(s.Limit))
		}
	}
	return most
}

// validStep reports whether name can be part of a metric name in both the TEXT and the JSON form.
func validStep(name string) bool {
	if name == "" || len(name) > MaxStepName {
		return false
	}
	for i := range len(name) {
		switch c := name[i]; {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9', c == '-', c == '_', c == '.':
		default:
			return false
		}
	}
	return true
}
