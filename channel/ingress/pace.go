package ingress

import (
	"cmp"
	"errors"
	"io"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// paced is a body reader that enforces a minimum speed. A fixed timeout would not do: a 5 GiB upload over a slow link may take
// hours, yet a client that trickles bytes must be cut off.
//
//	deadline of a read = the sooner of  now + idle
//	                                    start + idle + bytes / rate
type paced struct {
	from    io.Reader
	request request
	upload  *budget.Upload
	length  int64 // negative if unknown
	idle    time.Duration
	rate    int64
	reads   int
	start   time.Time // when the deadline was first extended
	until   time.Time // the current read deadline
	n       int64
}

// freeReads is how many reads keep the server's initial deadline, and so need not check the clock. Most bodies need two reads:
// one for the data and one for EOF.
const freeReads = 2

// pace wraps the request body in a reader that enforces BodyIdle and BodyRate. The server has already set the first read deadline.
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

// extend moves the read deadline forward, skipping small changes.
func (p *paced) extend(now time.Time) {
	if p.start.IsZero() {
		p.start = now
	}
	until := now.Add(p.idle)
	// Divide first, because a large byte count would otherwise overflow a Duration.
	earned := time.Duration(float64(p.n) / float64(p.rate) * float64(time.Second))
	if last := p.start.Add(p.idle + earned); earned >= 0 && last.Before(until) {
		until = last
	}
	if until.Sub(p.until) >= p.idle/8 {
		p.until = until
		p.request.ReadUntil(until)
	}
}
