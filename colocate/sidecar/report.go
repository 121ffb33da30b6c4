package sidecar

import (
	"math"
	"strconv"
	"time"
)

// reportHeader carries a load report in ORCA format, of at most maxReport bytes. Package colocate/balance parses it.
const (
	reportHeader = "endpoint-load-metrics"
	maxReport    = 8 << 10
)

// appendReport appends the load report that is sent with a response. The elapsed argument is the time that the request's chain spent in the
// pod, or 0 if none ran. The reported load excludes that chain, and zero values are omitted:
//
//	TEXT application_utilization:0.25,named_metrics.sidestep.elapsed:0.00031,
//	named_metrics.sidestep.9101.limit:64,named_metrics.sidestep.9101.in_flight:16,...
func (s *Sidecar) appendReport(dst []byte, elapsed time.Duration) []byte {
	start := len(dst)
	dst = append(dst, "TEXT application_utilization:"...)
	dst = strconv.AppendFloat(dst, s.utilization(), 'f', 3, 64)
	if elapsed > 0 {
		dst = appendSeconds(append(dst, ",named_metrics.sidestep.elapsed:"...), elapsed.Seconds())
	}
	var reported [MaxPorts]bool // steps already in the report; a step's load may change between the two passes
	// List busy steps first. The report is cut off at maxReport bytes, and the dispatcher assumes that missing steps are idle.
	for _, busyOnly := range [...]bool{true, false} {
		for i, st := range s.steps {
			if len(dst)-start > maxReport-256 {
				break
			}
			inFlight, queue := len(st.slots), st.waiting.Load()
			if reported[i] || busyOnly && inFlight == 0 && queue == 0 {
				continue
			}
			reported[i] = true
			dst = st.appendLoad(dst, inFlight, queue)
		}
	}
	return dst
}

func (s *step) appendLoad(dst []byte, inFlight int, queue int64) []byte {
	dst = strconv.AppendInt(s.metric(dst, "limit:"), int64(cap(s.slots)), 10)
	if inFlight > 0 {
		dst = strconv.AppendInt(s.metric(dst, "in_flight:"), int64(inFlight), 10)
	}
	if queue > 0 {
		dst = strconv.AppendInt(s.metric(dst, "queue:"), queue, 10)
	}
	if service := math.Float64frombits(s.service.Load()); service > 0 {
		dst = appendSeconds(s.metric(dst, "service_time:"), service)
	}
	return dst
}

func (s *step) metric(dst []byte, name string) []byte {
	dst = append(append(dst, ",named_metrics.sidestep."...), s.name...)
	return append(append(dst, '.'), name...)
}

// appendSeconds appends s seconds with microsecond precision.
func appendSeconds(dst []byte, s float64) []byte {
	us := int64(min(max(s, 0), 3600) * 1e6)
	dst = append(strconv.AppendInt(dst, us/1e6, 10), '.')
	for unit := int64(100_000); unit > 0; unit /= 10 {
		dst = append(dst, '0'+byte(us/unit%10))
	}
	return dst
}

// utilization returns the busiest step's running and waiting calls, divided by its slots.
func (s *Sidecar) utilization() (most float64) {
	for _, st := range s.steps {
		used := float64(int64(len(st.slots)) + st.waiting.Load())
		most = max(most, used/float64(cap(st.slots)))
	}
	return most
}
