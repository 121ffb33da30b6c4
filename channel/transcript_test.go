package channel_test

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

var update = flag.Bool("update", false, "write the transcripts of the stories anew")

// This test compares the attempts, stored records and endings of each scenario with its golden transcript.
func TestStories_MatchTheirTranscripts(t *testing.T) {
	all := maps.Clone(stories)
	maps.Copy(all, workflowStories)
	for name, scenario := range all {
		Bubble(t, name, func(t *testing.T) {
			s := newStory(t)
			scenario(s)
			s.Sleep(5 * time.Minute)
			s.Stop()
			got, file := s.transcript(), filepath.Join("testdata", "stories", name+".txt")
			if *update {
				Check(os.WriteFile(file, []byte(got), 0o644))
			}
			if want, err := os.ReadFile(file); err != nil || got != string(want) {
				t.Errorf("got\n%s\nwant (%v; -update writes it)\n%s", got, err, want)
			}
		})
	}
}

// story is a test fixture that records a transcript. Calls and writes take a little time, so that timestamps order the lines.
type story struct {
	*PayloadWorld
	pod *Pods

	mu       sync.Mutex
	lines    []storyLine
	refusals map[string]error // the error of the next write, keyed by log
}

type storyLine struct {
	at   time.Time
	rank int // orders lines with equal timestamps
	text string
}

// Lines with equal timestamps are sorted in this order.
const (
	narrated = iota
	recorded
	attempted
	ended
)

func newStory(t *testing.T) *story {
	s := &story{pod: &Pods{Hold: map[string][]string{}}, refusals: map[string]error{}}
	s.PayloadWorld = NewPayloadWorld(t, s.configure)
	s.pod.World = s.World
	return s
}

func (s *story) configure(c *channel.Config) {
	c.Backend, c.Observer, c.Pods = storyBackend{c.Backend.(*membackend.Backend), s}, s, s.pod
}

func (s *story) note(rank int, text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lines = append(s.lines, storyLine{time.Now(), rank, text})
}

// madeUpID matches the generated ids of a workflow's calls and of joined events, which vary between test runs.
var madeUpID = regexp.MustCompile(`[0-9a-f]{24,32}`)

func (s *story) transcript() string {
	slices.SortStableFunc(s.lines, func(a, b storyLine) int {
		return cmp.Or(a.at.Compare(b.at), cmp.Compare(a.rank, b.rank), cmp.Compare(a.text, b.text))
	})
	var all strings.Builder
	for _, l := range s.lines {
		all.WriteString(madeUpID.ReplaceAllString(l.text, "(joined)") + "\n")
	}
	return all.String()
}

func (s *story) tell(format string, args ...any) {
	s.note(narrated, "# "+fmt.Sprintf(format, args...))
	time.Sleep(time.Second)
}

// serve makes the step http://NAME give the answers in turn, and then repeat the last one.
func (s *story) serve(name string, answers ...func(*egress.Request) egress.Result) {
	s.World.Step("http://"+name, After(10*time.Millisecond, func(r *egress.Request) egress.Result {
		return answers[min(len(s.Called("http://"+name)), len(answers))-1](r)
	}))
}

func (s *story) post(name string, e *event.Event) {
	s.tell("%s is posted to %s", e.ID, name)
	s.Publish(name, e)
	s.Sleep(time.Minute)
}

// call posts e and waits for the flow's answer. It returns a function that looks up that answer again.
func (s *story) call(e *event.Event) func() string {
	s.tell("a caller posts %s to c0", e.ID)
	answer := s.Ask(e)
	s.tell("the caller has %q", answer())
	return answer
}

func (s *story) edit(how string, table []*channel.Channel) {
	s.tell("%s", how)
	s.Apply(table...)
}

func (s *story) redriveAll() {
	s.tell("the dead letters are redriven")
	s.World.RedriveAll()
}

func (s *story) refuseOnce(log string, err error) {
	s.tell("%s will refuse one record: %v", log, err)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refusals[log] = err
}

func (s *story) Hop(h *channel.Hop) {
	if h.Subscription.Workflow != nil && h.Late && h.Result.Reply != nil {
		// A late answer has woken a workflow run. Let the answer's delivery finish first, so that the transcript has a fixed order.
		time.Sleep(100 * time.Millisecond)
	}
	text := fmt.Sprintf("%s, %s: %s to %s (%s), attempt %d: %d", h.Subscription.UID, h.Leg, h.Event.ID, h.Dest, h.Travel, h.Attempt, h.Result.Status)
	add := func(is bool, format string, args ...any) {
		if is {
			text += fmt.Sprintf(format, args...)
		}
	}
	if h.Halt == flow.StepLeftOut {
		text = fmt.Sprintf("%s: %s leaves a removed step out", h.Subscription.UID, h.Event.ID)
	}
	if h.Halt == flow.WayEnded {
		text = fmt.Sprintf("%s: %s has no step left", h.Subscription.UID, h.Event.ID)
	}
	add(h.Task != "", " at task %s", h.Task)
	add(h.Pod != "", " in %s", h.Pod)
	add(h.Result.Err != nil, ", %q", h.Result.Err)
	add(h.Final, ", the last attempt")
	add(h.Spilled != channel.NoSpill, ", spilled for %s", h.Spilled)
	s.note(attempted, "  "+text)
	time.Sleep(time.Microsecond) // give the next attempt a later timestamp, so that sorting keeps the order
}

func (s *story) End(e *channel.End) {
	text := fmt.Sprintf("%s: %s, steps run: %d", e.UID, e.Ending, e.Steps)
	if e.Cause != "" {
		text += fmt.Sprintf(", %s at %s", e.Cause, e.Subscription.UID)
	}
	s.note(ended, "= "+text)
}

// storyBackend adds a line to the transcript for each stored record.
type storyBackend struct {
	*membackend.Backend
	s *story
}

func (b storyBackend) Publish(ctx context.Context, log string, r *backend.Record) error {
	// Leave out writes to a workflow's call log, because their batching varies. internal/workflows/recovery_test.go covers them.
	if strings.HasSuffix(log, backend.CallLog) {
		return b.Backend.Publish(ctx, log, r)
	}
	b.s.mu.Lock()
	err := b.s.refusals[log]
	delete(b.s.refusals, log)
	b.s.mu.Unlock()
	if time.Sleep(time.Millisecond); err != nil {
		return err
	}
	if err := b.Backend.Publish(ctx, log, r); err != nil {
		return err
	}
	what := "a mark"
	if e, err := event.FromRecord(r); err == nil {
		what = e.ID
	}
	b.s.note(recorded, fmt.Sprintf("+ %s stores %s%s", log, what, internalHeaders(r)))
	return nil
}

// internalHeaders lists a record's sidestep-* headers. It includes only values that are the same in every test run.
func internalHeaders(r *backend.Record) (all string) {
	for _, h := range r.Header {
		name, ours := strings.CutPrefix(h.Name, "sidestep-")
		switch {
		case !ours, strings.HasPrefix(name, "answer-ce"), name == "run", name == "answer-sidestep-run", name == "record": // skip headers that only identify the event
			continue
		case name == "steps", name == "cause", name == "replies-left":
			name += "=" + h.Value
		case name == "tried":
			name += "=" + strings.Split(h.Value, ";")[2]
		case name == "context":
			signed, _, _ := strings.Cut(h.Value, ";")
			fields, _ := url.ParseQuery(signed)
			name += "=" + strings.Join(slices.Sorted(maps.Keys(fields)), "+")
		}
		all += ", " + name
	}
	return all
}
