package steps

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/workload"
)

// server handles the requests of all steps.
type server struct {
	record   *record
	arrivals chan uint32
	data     [workload.Steps + 1][]byte
	types    [workload.Steps + 1][]string
	buffers  sync.Pool

	client *http.Client
	next   [workload.Steps + 1]workload.Target // where each step of the direct chain posts to
}

// Constant values of response headers. All responses can share these slices, because net/http does not modify them.
var (
	specVersion   = []string{workload.SpecVersion}
	source        = []string{workload.Source}
	contentType   = []string{workload.ContentType}
	contentLength = []string{strconv.Itoa(workload.DataBytes)}
)

// Serve runs the steps on l until ctx ends. For every event that reaches the last step, it writes the event's id to the given
// writer, as four bytes, little-endian.
func Serve(ctx context.Context, l net.Listener, arrivals io.Writer) error {
	s := &server{
		record: newRecord(),
		// The buffer exceeds any number of events in flight, so a step never blocks on it.
		arrivals: make(chan uint32, 1<<16),
		client:   workload.NewClient(),
	}
	s.buffers.New = func() any { return new([workload.DataBytes + 1]byte) }
	for step := range s.data {
		s.data[step] = workload.Data(step)
		s.types[step] = []string{workload.Type(step)}
	}
	for step := 1; step < workload.Steps; step++ {
		next, err := workload.ParseTarget(DirectURL("http://"+l.Addr().String(), step+1))
		if err != nil {
			return err
		}
		s.next[step] = next
	}
	hs := &http.Server{Handler: s, BaseContext: func(net.Listener) context.Context { return ctx }}
	defer context.AfterFunc(ctx, func() { hs.Close() })()
	var writer sync.WaitGroup
	writer.Go(func() { s.writeArrivals(ctx, arrivals) })
	err := hs.Serve(l)
	writer.Wait()
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("serve the steps: %w", err)
}

// SlowPath, appended to the base URL, makes each step take slowStep.
const SlowPath = "/slow"

const slowStep = 50 * time.Millisecond

// DirectURL returns the URL of a step that calls the next step itself.
func DirectURL(base string, step int) string { return base + "/direct/" + strconv.Itoa(step) }

// EachURL returns the URL of a fan-out target, where an event counts as arrived after n deliveries.
func EachURL(base string, n int) string { return base + "/each/" + strconv.Itoa(n) }

// JoinedURL returns the URL that receives the output of a join.
func JoinedURL(base string) string { return base + "/joined" }

// ServeHTTP implements http.Handler.
func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	arrived := s.record.now()
	path := r.URL.Path
	if step := stepOf(path); step > 0 {
		s.serveStep(w, r, step, arrived)
		return
	}
	if rest, ok := strings.CutPrefix(path, SlowPath); ok && stepOf(rest) > 0 {
		time.Sleep(slowStep)
		s.serveStep(w, r, stepOf(rest), arrived)
		return
	}
	if rest, ok := strings.CutPrefix(path, "/direct"); ok && stepOf(rest) > 0 {
		s.serveDirect(w, r, stepOf(rest), arrived)
		return
	}
	if n, err := strconv.Atoi(strings.TrimPrefix(path, "/each/")); err == nil {
		s.serveEach(w, r, n)
		return
	}
	switch path {
	case "/hang":
		<-r.Context().Done()
	case "/joined":
		s.serveJoined(w, r)
	case "/hops":
		s.serveHops(w, r)
	case "/faults":
		_ = json.NewEncoder(w).Encode(Faults{
			Unexpected: s.record.unexpected.Load(),
			Repeated:   s.record.repeated.Load(),
		})
	default:
		http.NotFound(w, r)
	}
}

// stepOf returns the step number for the paths "/1" … "/5", and 0 for any other path.
func stepOf(path string) int {
	if len(path) == 2 && path[0] == '/' && path[1] >= '1' && path[1] <= '0'+workload.Steps {
		return int(path[1] - '0')
	}
	return 0
}

func (s *server) serveStep(w http.ResponseWriter, r *http.Request, step int, arrived int64) {
	id, err := s.take(r, step, arrived)
	if err != nil {
		s.refuse(w, err)
		return
	}
	s.setHeader(w.Header(), step, r.Header["Ce-Id"])
	if key := r.Header["Ce-Partitionkey"]; key != nil { // not every contender carries the key by itself
		w.Header()["Ce-Partitionkey"] = key
	}
	w.Header()["Content-Length"] = contentLength
	s.record.answered(id, step)
	_, _ = w.Write(s.data[step])
}

// serveEach is the subscriber in a fan-out to n subscribers. It reports an event as arrived once it has received it n times.
func (s *server) serveEach(w http.ResponseWriter, r *http.Request, n int) {
	id, err := s.read(r, 1)
	if err != nil {
		s.refuse(w, err)
		return
	}
	if s.record.copies[id].Add(1) == uint32(n) {
		s.arrivals <- id
	}
	w.WriteHeader(http.StatusAccepted)
}

// serveJoined accepts the event that combines the results of a Parallel's branches. Its subject is the original event's ID.
func (s *server) serveJoined(w http.ResponseWriter, r *http.Request) {
	id, err := strconv.ParseUint(r.Header.Get("Ce-Subject"), 10, 32)
	if err != nil || id >= MaxEvents {
		s.refuse(w, fmt.Errorf("subject %q is not a number below %d", r.Header.Get("Ce-Subject"), MaxEvents))
		return
	}
	if s.record.first(uint32(id)) {
		s.arrivals <- uint32(id)
	}
	w.WriteHeader(http.StatusAccepted)
}

// serveDirect calls the next step itself, and waits for its response before responding. Responding earlier could lose the event.
func (s *server) serveDirect(w http.ResponseWriter, r *http.Request, step int, arrived int64) {
	id, err := s.take(r, step, arrived)
	if err != nil {
		s.refuse(w, err)
		return
	}
	if step < workload.Steps {
		e := workload.Event{Header: make(http.Header, 8), Data: s.data[step]}
		s.setHeader(e.Header, step, r.Header["Ce-Id"])
		s.record.answered(id, step)
		if _, err := workload.Post(s.client, s.next[step], e); err != nil {
			s.refuse(w, err)
			return
		}
	}
	w.WriteHeader(http.StatusAccepted)
}

func (s *server) setHeader(h http.Header, step int, id []string) {
	h["Ce-Specversion"] = specVersion
	h["Ce-Id"] = id
	h["Ce-Source"] = source
	h["Ce-Type"] = s.types[step]
	h["Content-Type"] = contentType
}

// take reads a request's event and notes its arrival.
func (s *server) take(r *http.Request, step int, arrived int64) (uint32, error) {
	id, err := s.read(r, step)
	if err != nil {
		return 0, err
	}
	s.record.arrived(id, step, arrived)
	if step == workload.Steps && s.record.first(id) {
		s.arrivals <- id
	}
	return id, nil
}

// read reads a request's event, and checks that it is the previous step's reply.
func (s *server) read(r *http.Request, step int) (uint32, error) {
	parsed, err := strconv.ParseUint(r.Header.Get("Ce-Id"), 10, 32)
	if err != nil || parsed >= MaxEvents {
		return 0, fmt.Errorf("id %q is not a number below %d", r.Header.Get("Ce-Id"), MaxEvents)
	}
	id := uint32(parsed)
	buf := s.buffers.Get().(*[workload.DataBytes + 1]byte)
	defer s.buffers.Put(buf)
	n, err := io.ReadFull(r.Body, buf[:])
	if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, io.EOF) {
		return 0, fmt.Errorf("read the request: %w", err)
	}
	return id, workload.Check(step-1, r.Header.Get("Ce-Type"), buf[:n])
}

func (s *server) refuse(w http.ResponseWriter, err error) {
	s.record.unexpected.Add(1)
	http.Error(w, err.Error(), http.StatusBadRequest)
}

func (s *server) serveHops(w http.ResponseWriter, r *http.Request) {
	n, err := strconv.Atoi(r.URL.Query().Get("n"))
	if err != nil || n < 0 || n > Recorded {
		http.Error(w, fmt.Sprintf("n must be a number up to %d", Recorded), http.StatusBadRequest)
		return
	}
	_ = s.record.write(w, n)
}

func (s *server) writeArrivals(ctx context.Context, w io.Writer) {
	var buf []byte
	for {
		select {
		case <-ctx.Done():
			return
		case id := <-s.arrivals:
			buf = binary.LittleEndian.AppendUint32(buf[:0], id)
		}
		for range len(s.arrivals) {
			buf = binary.LittleEndian.AppendUint32(buf, <-s.arrivals)
		}
		if _, err := w.Write(buf); err != nil {
			return // the parent process is gone, so this one is about to exit
		}
	}
}
