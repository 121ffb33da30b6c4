package workflows_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func sends(target string, data any) string {
	return fmt.Sprintf("{call: event, with: {target: %s, event: {type: t, data: %v}}}", target, data)
}

func numberIn(q *egress.Request) int {
	n, err := strconv.Atoi(string(q.Event.Data))
	Check(err)
	return n
}

func echoes(q *egress.Request) egress.Result {
	return egress.Result{Status: 200, Reply: InputOf("answer", string(q.Event.Data))}
}

// aroundASequence returns the workflow ns/a, whose target "inner" is a Sequence with the step http://s0.
func aroundASequence(t *testing.T, tasks string) []*channel.Channel {
	c := WorkflowChannel(t, "ns", "a", tasks, "s0", "link", "end")
	c.Subscriptions[0].Workflow.Targets["inner"] = flow.Destination{Channel: "ns/c0"}
	return slices.Concat([]*channel.Channel{c}, Sequence(1, channel.Always, nil), Broker(t, channel.Always))
}

// The model: a branch ends as it would alone, with its signal or its timeout, whichever comes first. A call in another branch changes
// neither the outcome nor its time.
func TestModel_BranchesGetAnswersEventsAndTimeoutsDuringAnotherBranchsCall(t *testing.T) {
	seeds, _ := strconv.Atoi(os.Getenv("SIDESTEP_SEEDS"))
	for seed := range max(seeds, 32) {
		Bubble(t, fmt.Sprint("seed ", seed), func(t *testing.T) {
			w, random := NewPayloadWorld(t), rand.New(rand.NewPCG(uint64(seed), 0))
			defer func() { w.Stop() }()
			at := func(seconds int, f func()) { time.AfterFunc(time.Duration(seconds)*time.Second, f) }
			w.World.Step("http://end", Accept)
			w.World.Step("http://s0", func(q *egress.Request) egress.Result { return After(time.Duration(numberIn(q))*time.Second, echoes)(q) })
			w.World.Step("http://link", func(q *egress.Request) egress.Result {
				link := q.Event.Get(channel.LinkAttribute)
				at(numberIn(q), func() { _ = w.Dispatcher.Answer(t.Context(), w.Open(link), InputOf("late", "1")) }) // refused after a timeout
				return Accept(q)
			})
			branches, want := []string{"long: " + sends("s0", 70)}, map[string]int{}
			for i := range 1 + random.IntN(4) {
				begins, takes, allowed := random.IntN(3)*5, 4+random.IntN(5)*8, 8+random.IntN(5)*8
				task := sends("inner", takes)
				switch random.IntN(3) {
				case 0:
					task = WithFields("metadata: {sidestep.dev/answers-within: 1h}", sends("link", takes))
				case 1:
					task = fmt.Sprintf("{listen: {to: {one: {with: {type: e%d}}}}}", i)
					e := InputOf(fmt.Sprint(i), "1")
					e.Type = fmt.Sprint("e", i)
					at(begins+takes, func() { w.Publish("b", e) })
				}
				outcome := map[bool]string{true: fmt.Sprint("answered", i), false: fmt.Sprint("timeout", i)}
				branches = append(branches, fmt.Sprintf("b%d: {try: [z: {wait: PT%dS}, a: %s, b: %s], catch: {do: [c: %s]}}",
					i, begins, WithFields(fmt.Sprintf("timeout: {after: PT%dS}", allowed), task), sends("end", outcome[true]), sends("end", outcome[false])))
				want[strconv.Quote(outcome[takes < allowed])] = begins + min(takes, allowed)
			}
			table := aroundASequence(t, "f: {fork: {branches: ["+strings.Join(branches, ", ")+"]}}")
			if seed%4 >= 2 {
				table[0].Durability = flow.DurableStart
			}
			if seed%2 == 1 {
				defer w.Beside(table).Close(t.Context())
			}
			w.Apply(table...)
			began := time.Now()
			w.Publish("a", InputOf("1", "{}"))
			w.Sleep(80 * time.Second)
			w.WantCalls("http://end", len(want))
			for _, c := range w.Called("http://end") {
				seconds, is := want[string(c.Event.Data)]
				if took := c.At.Sub(began); !is || (took-time.Duration(seconds)*time.Second).Abs() > 3*time.Second {
					t.Errorf("%s after %v, want %v\n%s", c.Event.Data, took, want, strings.Join(branches, "\n"))
				}
			}
			w.WantRuns(channel.RunChoice{})
		})
	}
}

func TestIntake_ATimelyAnswerCountsAfterACrashThatOutlastsItsTimeout(t *testing.T) {
	for name, taken := range map[string]time.Duration{"just accepted": 0, "taken": time.Second} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer func() { w.Stop() }()
			w.World.Step("http://s0", After(time.Minute, echoes))
			w.Step("http://link", Accept)
			w.Step("http://end", Accept)
			ask := WithFields("timeout: {after: PT20S}, metadata: {sidestep.dev/answers-within: 1h}, output: {as: length}", CallOf("link"))
			table := aroundASequence(t, "f: {fork: {branches: [a: "+ask+", b: "+sends("s0", 1)+"]}}, end: "+sends("end", "'${ . }'"))
			w.Apply(table...)
			w.Publish("a", InputOf("1", "{}"))
			w.Sleep(5 * time.Second)
			large := InputOf("late", "")
			large.Data, large.Payload = nil, w.Payload("ns/a", []byte(strconv.Quote(strings.Repeat("x", 1<<16))))
			w.Answer(w.Called("http://link")[0].Event.Get(channel.LinkAttribute), large)
			time.Sleep(taken)
			w.Crash()
			time.Sleep(2 * time.Minute)
			w.Start(func(c *channel.Config) { c.Claims = w.Claims })
			w.Apply(table...)
			w.Sleep(3 * time.Minute)
			if got := w.Called("http://end"); len(got) != 1 || string(got[0].Event.Data) != "[65536,1]" {
				t.Errorf("the run has ended with %v, and the dead letters are %v", got, w.AllLetters())
			}
		})
	}
}

func TestParallelLoop_KeepsEightReplicasBusyAndRepeatsNoFinishedPage(t *testing.T) {
	const replicas = 8
	pages := 1000
	if testing.Short() || RaceEnabled {
		pages = 250
	}
	for _, target := range []string{"inner", "s0"} {
		for _, killed := range []bool{false, true} {
			Bubble(t, fmt.Sprint(target, ", killed: ", killed), func(t *testing.T) {
				w, random := NewPayloadWorld(t), rand.New(rand.NewPCG(1, 0))
				defer func() { w.Stop() }()
				var least time.Duration
				takes, numbers := make([]time.Duration, pages), make([]int, pages)
				for i := range takes {
					numbers[i], takes[i] = i, 100*time.Millisecond+time.Duration(min(random.ExpFloat64(), 5)*float64(time.Second))
					least += takes[i] / replicas
				}
				busy := make(chan struct{}, replicas)
				w.Step("http://end", Accept)
				w.World.Step("http://s0", func(q *egress.Request) egress.Result {
					busy <- struct{}{}
					defer func() { <-busy }()
					return After(takes[numberIn(q)], echoes)(q)
				})
				table := aroundASequence(t, "pages: {metadata: {sidestep.dev/parallel: 8}, for: {in: .}, do: [read: "+sends(target, "'${ $item }'")+"]}, end: "+sends("end", "'${ . }'"))
				w.Apply(table...)
				input, _ := json.Marshal(numbers)
				began, finished := time.Now(), map[int]bool{}
				w.Publish("a", InputOf("1", string(input)))
				if w.Sleep(least / 2); killed {
					before := w.Called("http://s0")
					for _, c := range before {
						n := numberIn(&egress.Request{Event: c.Event})
						finished[n] = time.Since(c.At) > takes[n]
					}
					w.Crash()
					w.Start(func(c *channel.Config) { c.Claims = w.Claims })
					w.Apply(table...)
					defer func() {
						for _, c := range w.Called("http://s0")[len(before):] {
							if finished[numberIn(&egress.Request{Event: c.Event})] {
								t.Errorf("page %s was finished, and is read again", c.Event.Data)
							}
						}
					}()
				}
				w.Sleep(4 * least)
				ends := w.Called("http://end")
				if len(ends) != 1 || string(ends[0].Event.Data) != string(input) {
					t.Fatalf("the run has ended with %v", ends)
				}
				ratio := float64(ends[0].At.Sub(began)) / float64(least)
				if t.Logf("%d pages take %.3f times the least, %v", pages, ratio, least); !killed && ratio > 1.15 {
					t.Error("want at most 1.15")
				}
			})
		}
	}
}
