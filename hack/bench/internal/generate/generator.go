package generate

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/loop"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/steps"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/workload"
)

// Errors that a Generator returns.
var (
	// ErrStuck means that an event did not arrive in time.
	ErrStuck = errors.New("an event did not arrive")
	// ErrRefused means that an event got a response other than 2xx.
	ErrRefused = errors.New("an event was refused")
)

// patience is how long a load waits for the next arrival before it fails.
const patience = 30 * time.Second

// Generator posts to one ingress. It runs one load at a time.
type Generator struct {
	client   *fasthttp.HostClient
	url      string
	arrivals chan uint32
	next     atomic.Uint32 // next event ID for all loads except Sequential
	recorded uint32        // next event ID for Sequential
	variety  Variety
}

// Variety customizes the generated events. By default, all events are alike and go to one URL.
type Variety struct {
	// URLs receive the events round-robin. They must be on the Generator's host.
	URLs []string
	// Keys is the number of distinct partitionkey values. With 0, events have no key.
	Keys uint32
	// Prefer is the value of the Prefer header.
	Prefer string
}

// Vary sets the Variety for later loads.
func (g *Generator) Vary(v Variety) { g.variety = v }

// New makes a Generator that posts to url. The ids of events that reached the
// last step are read from arrivals, which may be nil if only Accept is used.
func New(url string, arrivals io.Reader) *Generator {
	g := &Generator{
		client:   loop.NewFastClient(url),
		url:      url,
		arrivals: make(chan uint32, 1<<16), // larger than any number of events in flight
	}
	g.client.ReadTimeout = 2 * patience
	g.next.Store(steps.Recorded)
	if arrivals != nil {
		go g.readArrivals(arrivals)
	}
	return g
}

func (g *Generator) readArrivals(r io.Reader) {
	defer close(g.arrivals)
	var buf [4]byte
	for {
		if _, err := io.ReadFull(r, buf[:]); err != nil {
			return // the steps' process has ended
		}
		g.arrivals <- binary.LittleEndian.Uint32(buf[:])
	}
}

// arrival waits for the next event to reach the last step.
func (g *Generator) arrival(ctx context.Context) (uint32, error) {
	select {
	case id, ok := <-g.arrivals:
		if ok {
			return id, nil
		}
		return 0, fmt.Errorf("%w: the steps have ended", ErrStuck)
	default:
	}
	guard := time.NewTimer(patience)
	defer guard.Stop()
	select {
	case id, ok := <-g.arrivals:
		if ok {
			return id, nil
		}
		return 0, fmt.Errorf("%w: the steps have ended", ErrStuck)
	case <-guard.C:
		return 0, fmt.Errorf("%w within %v", ErrStuck, patience)
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}

// poster posts events one at a time. It is not safe for concurrent use.
type poster struct {
	g        *Generator
	request  *fasthttp.Request
	response *fasthttp.Response
	id       []byte
}

var data = workload.Data(0)

func (g *Generator) poster() *poster {
	p := &poster{g: g, request: fasthttp.AcquireRequest(), response: fasthttp.AcquireResponse()}
	p.request.SetRequestURI(g.url)
	p.request.Header.SetMethod(http.MethodPost)
	p.request.Header.SetContentType(workload.ContentType)
	p.request.Header.Set("Ce-Specversion", workload.SpecVersion)
	p.request.Header.Set("Ce-Source", workload.Source)
	p.request.Header.Set("Ce-Type", workload.Type(0))
	if g.variety.Prefer != "" {
		p.request.Header.Set("Prefer", g.variety.Prefer)
	}
	p.request.SetBodyRaw(data)
	return p
}

func (p *poster) close() {
	fasthttp.ReleaseRequest(p.request)
	fasthttp.ReleaseResponse(p.response)
}

func (p *poster) post(id uint32) error {
	if id >= steps.MaxEvents {
		return fmt.Errorf("event %d: more than can be told apart", id)
	}
	p.id = strconv.AppendUint(p.id[:0], uint64(id), 10)
	p.request.Header.SetBytesV("Ce-Id", p.id)
	v := &p.g.variety
	if v.Keys > 0 {
		p.request.Header.Set("Ce-Partitionkey", strconv.Itoa(int(id%v.Keys)))
	}
	if len(v.URLs) > 0 {
		p.request.SetRequestURI(v.URLs[int(id)%len(v.URLs)])
	}
	if err := p.g.client.Do(p.request, p.response); err != nil {
		return fmt.Errorf("post event %d: %w", id, err)
	}
	if code := p.response.StatusCode(); code/100 != 2 {
		return fmt.Errorf("post event %d: %w: status %d: %s", id, ErrRefused, code, p.response.Body())
	}
	return nil
}
