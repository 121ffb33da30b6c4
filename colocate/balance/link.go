package balance

import "time"

// alpha is the weight of a new value in the moving averages, which therefore reflect roughly the last ten values.
const alpha = 0.1

// average is an exponentially weighted moving average.
type average struct {
	v     float64
	known bool
}

func (a *average) add(v float64) {
	if !a.known {
		a.v, a.known = v, true
		return
	}
	a.v += alpha * (v - a.v)
}

// Requests of up to fewBytes are used to estimate the round-trip time, and requests of at least manyBytes to estimate the
// transfer rate.
const (
	fewBytes  = 16 << 10
	manyBytes = 64 << 10
)

// link estimates the network latency and bandwidth between this process and a pod. Times are in seconds.
type link struct {
	roundTrip, perByte float64 // start at the configured values, and then follow the measurements
	measuredTrip       average
	measuredRate       average // in seconds per byte, because averaging bytes per second would skew transfer times
}

// learn updates the estimates from one request. overhead is the request's duration minus the time spent in the pod.
func (l *link) learn(overhead time.Duration, bytes int64) {
	s := max(0, overhead.Seconds())
	switch {
	case bytes <= fewBytes:
		l.measuredTrip.add(s)
		l.roundTrip = l.measuredTrip.v
	case bytes >= manyBytes:
		l.measuredRate.add(max(0, s-l.roundTrip) / float64(bytes))
		l.perByte = l.measuredRate.v
	}
}

// transfer returns the estimated seconds to send the given number of bytes one way.
func (l *link) transfer(bytes int64) float64 { return l.perByte * float64(max(0, bytes)) }
