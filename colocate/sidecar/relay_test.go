package sidecar

import (
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/filter/plain"
	"github.com/sidestep-dev/sidestep/colocate/wire"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// relayed is a payload that exceeds two socket buffers, so that a step that does not read blocks the writer.
var relayed = strings.Repeat("0123456789abcde", 1<<20)

// withEachMemory runs a test twice: in a sidecar with enough memory for the relayed payload, and in one with too little.
func withEachMemory(t *testing.T, test func(t *testing.T, kept bool, memory func(*Config))) {
	t.Helper()
	t.Parallel()
	for name, memory := range map[string]int64{"kept in memory": 256 << 20, "not kept": littleMemory} {
		t.Run(name, func(t *testing.T) {
			test(t, memory > littleMemory, func(c *Config) { c.Memory = memory })
		})
	}
}

// inHalves returns a handler that sends the first half of a large answer, calls between(), and then sends the second half.
func inHalves(between func()) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			return
		}
		asEvent(w)
		w.Header().Set("Content-Length", strconv.Itoa(len(relayed)))
		_, _ = io.WriteString(w, relayed[:len(relayed)/2])
		between()
		_, _ = io.WriteString(w, relayed[len(relayed)/2:])
	}
}

// reader is a step that expects the relayed payload, and counts complete and truncated requests.
type reader struct {
	whole, cut atomic.Int32
	began      chan struct{} // gets a value when a request's first MiB has come
}

func newReader() *reader { return &reader{began: make(chan struct{}, 10)} }

func (s *reader) step(t *testing.T, pause time.Duration, then http.HandlerFunc) *stepServer {
	t.Helper()
	return newStepServer(t, func(w http.ResponseWriter, r *http.Request) {
		var got strings.Builder
		_, err := io.CopyN(&got, r.Body, 1<<20)
		s.began <- struct{}{}
		time.Sleep(pause)
		if err == nil {
			_, err = io.Copy(&got, r.Body)
		}
		if err != nil {
			s.cut.Add(1)
			return
		}
		if s.whole.Add(1); got.String() != relayed {
			t.Errorf("a step got a complete request with %d bytes of other data", got.Len())
		}
		then(w, r)
	})
}

// await waits until the step has begun to read.
func (s *reader) await(t *testing.T) func() {
	return func() {
		select {
		case <-s.began:
		case <-time.After(testTimeout / 2):
			t.Error("the next step does not read while the one before writes")
		}
	}
}

func TestTheNextStepReadsWhileTheOneBeforeWrites(t *testing.T) {
	withEachMemory(t, func(t *testing.T, _ bool, memory func(*Config)) {
		second, third := newReader(), newReader()
		p := newPod(t, someClaims(t, memory),
			newStepServer(t, inHalves(second.await(t))), second.step(t, 0, inHalves(third.await(t))), third.step(t, 0, answerer("end")))
		p.post("x", noLimits).want(t, wire.Completed, 0, 0, 3, "end")
	})
}

func TestAStepThatAnAnswerChoosesReadsEarly(t *testing.T) {
	withEachMemory(t, func(t *testing.T, _ bool, memory func(*Config)) {
		chosen := newReader()
		p := newPod(t, someClaims(t, memory), newStepServer(t, inHalves(chosen.await(t))), newStepServer(t, nil), chosen.step(t, 0, answerer("end")))
		p.slip.Choose = true
		for i, eventType := range []string{"first", "other", "t"} {
			p.slip.Steps[i].If = []plain.Condition{{Name: "type", Value: eventType}}
		}
		got := p.post("x", noLimits)
		if got.want(t, wire.Completed, 0, 0, 2, "end"); fmt.Sprint(got.Order) != "[0 2]" {
			t.Errorf("the steps ran in the order %v", got.Order)
		}
	})
}

func TestTheWholeEventComesBackFromAStepThatReadEarlyAndFailed(t *testing.T) {
	withEachMemory(t, func(t *testing.T, kept bool, memory func(*Config)) {
		first := newStepServer(t, inHalves(func() {}))
		failing := newReader().step(t, 0, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) })
		p := newPod(t, someClaims(t, memory), newStepServer(t, answerer("small")), first, newReader().step(t, 0, inHalves(func() {})), failing)
		p.post("x", noLimits).want(t, wire.Spilled, wire.Status, 3, 3, relayed)
		// The step runs once if its answer was kept, and otherwise at most twice: on a busy machine the answer may be buffered anyway.
		if n := first.calls.Load(); n > 2 || kept && n > 1 {
			t.Errorf("the step after the last whole event ran %d times", n)
		}
		if n := p.counts.reruns.Load(); !kept && int64(n) != failing.calls.Load()-1 {
			t.Errorf("%d reruns were counted, and the last step ran %d times", n, failing.calls.Load())
		}
	})
}

func TestAnAnswerThatBreaksOffIsNeverACompleteRequest(t *testing.T) {
	withEachMemory(t, func(t *testing.T, _ bool, memory func(*Config)) {
		second := newReader()
		p := newPod(t, someClaims(t, memory), newStepServer(t, inHalves(func() {
			second.await(t)()
			panic(http.ErrAbortHandler)
		})), second.step(t, 0, answerer("end")))
		p.post("x", noLimits).want(t, wire.Spilled, wire.Unreachable, 0, 0, "-")
		await.For(p.t, "the request breaks off", func() bool { return second.cut.Load() == 1 })
		if n := second.whole.Load(); n != 0 {
			t.Errorf("the second step got %d events", n)
		}
	})
}

func TestAStepThatFallsBehindReadsOnFromAFile(t *testing.T) {
	withEachMemory(t, func(t *testing.T, _ bool, memory func(*Config)) {
		first, second := newStepServer(t, inHalves(func() {})), newReader()
		p := newPod(t, someClaims(t, memory), first, second.step(t, time.Second, answerer("end")))
		p.post("x", noLimits).want(t, wire.Completed, 0, 0, 2, "end")
		if first.calls.Load() != 1 || second.cut.Load() != 0 {
			t.Errorf("the first step ran %d times, and %d requests to the second broke off", first.calls.Load(), second.cut.Load())
		}
	})
}

func TestAFullFolderGivesTheEventBackFromBeforeTheAnswer(t *testing.T) {
	t.Parallel()
	second := newReader()
	p := newPod(t, someClaims(t, func(c *Config) { c.ClaimBytes = 1 << 20 }),
		newStepServer(t, answerer("small")), newStepServer(t, inHalves(func() {})), second.step(t, 2*time.Second, answerer("end")))
	p.post("x", noLimits).want(t, wire.Spilled, wire.TooLarge, 1, 1, "small")
	if n := second.whole.Load(); n != 0 {
		t.Errorf("the last step got %d events", n)
	}
}

// A step with one slot is called twice in a row. The second call must wait for the first one's answer, without deadlocking.
func TestAStepWithOnePlaceMayRunTwiceInAChain(t *testing.T) {
	withEachMemory(t, func(t *testing.T, _ bool, memory func(*Config)) {
		twice := newStepServer(t, inHalves(func() {}))
		p := newPod(t, someClaims(t, memory, func(c *Config) { c.MaxInFlight = 1 }), twice)
		again := p.slip.Steps[0]
		again.UID = "again"
		p.slip.Steps = append(p.slip.Steps, again)
		p.post("x", noLimits).want(t, wire.Completed, 0, 0, 2, relayed)
	})
}
