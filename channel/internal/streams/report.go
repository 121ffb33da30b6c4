package streams

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/sidestep-dev/sidestep/internal/stream"
)

// report collects the status of a source or sink, and logs its changes.
type report struct {
	logger                                    *slog.Logger
	records, invalid, expired, headersOmitted atomic.Int64
	// gate says why a source admits no record. write says why a record cannot be stored in the flow, or written by the sink.
	gate, write atomic.Pointer[stream.Problem]
	warning     atomic.Pointer[string]

	mu     sync.Mutex
	shown  bool // false while another process reads the source
	server stream.Problem
	lag    *int64
	logged stream.Reason
}

// problemOf describes err, which may be nil. The message is cut, because a server may have written it.
func problemOf(err error, otherwise stream.Reason) stream.Problem {
	if err == nil {
		return stream.Problem{}
	}
	if p, is := errors.AsType[*stream.Problem](err); is {
		otherwise = p.Reason
	}
	return stream.Problem{Reason: otherwise, Message: fmt.Sprintf("%.1000s", err)}
}

func (r *report) show() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.shown {
		r.shown, r.lag, r.logged = true, nil, stream.Connecting
		r.server = stream.Problem{Reason: stream.Connecting, Message: "the servers have not answered yet"}
		r.gate.Store(nil)
		r.write.Store(nil)
	}
}

// showOnly shows a lag, and no problem.
func (r *report) showOnly(lag *int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.shown, r.lag, r.server = true, lag, stream.Problem{}
	r.gate.Store(nil)
}

func (r *report) hide() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.shown = false
}

// checked notes the result of asking the servers.
func (r *report) checked(lag *int64, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lag, r.server = lag, problemOf(err, stream.Unreachable)
	p := r.problem()
	switch p.Reason {
	case r.logged:
	case "":
		r.logger.Info("a source or sink works")
	default:
		r.logger.Warn("a source or sink waits", "reason", p.Reason, "error", p.Message)
	}
	r.logged = p.Reason
}

// problem returns the gravest problem. r.mu must be held.
func (r *report) problem() stream.Problem {
	return cmp.Or(r.server, *cmp.Or(r.write.Load(), r.gate.Load(), new(stream.Problem)))
}

// warn sets the warning, or clears it if text is "".
func (r *report) warn(text string) {
	if was := r.warning.Load(); was == nil || *was != text {
		if r.warning.Store(new(text)); text != "" {
			r.logger.Warn(text)
		}
	}
}

func (r *report) status() (_ stream.Status, shown bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return stream.Status{
		Problem: r.problem(), Lag: r.lag, Warning: *cmp.Or(r.warning.Load(), new("")),
		Records: r.records.Load(), Invalid: r.invalid.Load(), Expired: r.expired.Load(), HeadersOmitted: r.headersOmitted.Load(),
	}, r.shown
}
