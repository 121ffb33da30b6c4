package ingress

import (
	"cmp"
	"errors"
	"io"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// paced is a body with a minimum speed. An upload of 5 GiB over a slow line takes hours and must
// not be cut, but a client that sends a byte now and then is.
//
//	deadline of a read = the sooner of  now + idle
//	                                    start + idle + bytes / rate
type paced struct {
	from    io.Reader
	request request
	upload  *budget.Upload
	length  int64 // negative: not known
	idle    time.Duration
	rate    int64
	reads   int
	start   time.Time // of the first read that was not free
	until   time.Time // the deadline that is set
	n       int64
}

// freeReads is how many reads use the deadline that the server has set, which saves looking at the
// clock. Most bodies need two: the first returns all data and the second the end.
const freeReads = 2

// pace wraps the request's body so that the Handler's limits apply. The server has set the first
// deadline.
func (b *body) pace() {
	x, p := b.x, &b.from
	p.from, p.request, p.upload, p.length = x.request.Body(), x.request, &b.upload, x.request.Length()
	p.idle, p.rate = cmp.Or(x.BodyIdle, DefaultBodyIdle), cmp.Or(x.BodyRate, DefaultBodyRate)
}

func (p *paced) Read(b []byte) (int, error) {
	p.reads++
	if p.reads > freeReads || p.reads > 1 && p.n < p.length {
		now := time.Now()
		p.extend(now)
		if !p.upload.WaitsForClient(now) {
			return 0, errGaveWay
		}
	}
	n, err := p.from.Read(b)
	if !p.upload.WaitsForClient(time.Time{}) {
		return 0, errGaveWay
	}
	p.n += int64(n)
	if errors.Is(err, io.EOF) {
		p.request.ReadUntil(time.Time{})
	}
	return n, err
}

// extend moves the deadline, unless it would change by little.
func (p *paced) extend(now time.Time) {
	if p.start.IsZero() {
		p.start = now
	}
	until := now.Add(p.idle)
	// In this order, or else a large number of bytes exceeds a Duration.
	earned := time.Duration(float64(p.n) / float64(p.rate) * float64(time.Second))
	if last := p.start.Add(p.idle + earned); earned >= 0 && last.Before(until) {
		until = last
	}
	if until.Sub(p.until) >= p.idle/8 {
		p.until = until
		p.request.ReadUntil(until)
	}
}
