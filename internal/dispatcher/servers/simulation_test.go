package servers

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// deliver sends an event with retries, and returns the pods of its attempts.
func (w *world) deliver(id string, attempts int, timeout time.Duration) (pods []string, ok bool) {
	r := &egress.Request{Target: &w.target, PreferReply: true, Event: &event.Event{SpecVersion: "1.0", ID: id, Source: "/s", Type: "t"}}
	for ; len(pods) < attempts; time.Sleep(egress.DefaultDelay) {
		res := w.client.Send(w.t.Context(), r, egress.Binary, timeout)
		if !res.Busy {
			pods = append(pods, res.Pod)
		}
		if res.Err == nil {
			return pods, true
		}
	}
	return pods, false
}

func (w *world) isEjected(pod string) bool { return w.groups[w.target.Origin()].set.Ejected(pod) }

// byID is a healthy step. The id of an event says whether it fails, or takes long.
func byID(rw http.ResponseWriter, r *http.Request) {
	switch kind, _, _ := strings.Cut(r.Header.Get("Ce-Id"), "-"); kind {
	case "bad":
		rw.WriteHeader(http.StatusInternalServerError)
	case "long":
		time.Sleep(20 * time.Second)
	default:
		time.Sleep(500 * time.Millisecond)
	}
}

// The seed draws the pool, its faults and the events. The balancer's draws and the order of goroutines vary from run to run.
func TestSimulation_BrokenPodsHarmNoGoodEvent(t *testing.T) {
	const events = 100
	faults := []string{"404", "408", "500", "503", "refuses", "hangs up", "hangs", "cuts its answer"}
	for seed := range 3 * len(faults) {
		draw := rand.New(rand.NewPCG(uint64(seed), 0))
		pods, perPod, broken := "abcdef"[:3+draw.IntN(4)], seed/len(faults), map[string]string{"a": faults[seed%len(faults)]}
		if len(pods) > 4 {
			broken["b"] = faults[draw.IntN(len(faults))]
		}
		t.Run(fmt.Sprint(seed, pods, perPod, broken), func(t *testing.T) {
			inWorld(t, perPod, pods, func(w *world) {
				for pod, fault := range broken {
					if fault == "refuses" {
						w.status[pod] = -1
					}
				}
				w.step = func(rw http.ResponseWriter, r *http.Request) {
					switch fault := broken[r.RemoteAddr]; fault {
					case "":
						if n := w.add(w.busy, r.RemoteAddr, 1); perPod > 0 && n > perPod {
							w.t.Errorf("pod %s has %d calls", r.RemoteAddr, n)
						}
						defer w.add(w.busy, r.RemoteAddr, -1)
						byID(rw, r)
					case "hangs up":
						panic(http.ErrAbortHandler)
					case "hangs":
						<-r.Context().Done()
					case "cuts its answer":
						rw.Header().Set("Content-Length", "10")
					default:
						status, _ := strconv.Atoi(fault)
						rw.WriteHeader(status)
					}
				}
				gap, lost := 1+draw.IntN(400), map[string]int{}
				for i := range events {
					id, good := fmt.Sprint("good-", i), draw.IntN(12) > 0
					if !good {
						id = fmt.Sprint("bad-", i)
					}
					w.sends.Go(func() {
						tried, ok := w.deliver(id, 4, 3*time.Second)
						if ok != good {
							w.t.Errorf("%s: delivered is %t after the pods %v", id, ok, tried)
						} else if good {
							w.add(lost, "attempts", len(tried)-1)
						}
						for pod := range strings.SplitSeq(pods, "") {
							if broken[pod] == "" && w.isEjected(pod) {
								w.t.Errorf("the healthy pod %s is ejected", pod)
							}
						}
					})
					time.Sleep(time.Duration(draw.IntN(gap)) * time.Millisecond)
				}
				if w.sends.Wait(); lost["attempts"] > len(broken)*events/4 {
					w.t.Errorf("good events lost %d attempts; the calls are %v", lost["attempts"], w.got)
				}
			})
		})
	}
}

func TestGroup_ARetryWaitsForAnotherPodAndHoldsUpNoEvent(t *testing.T) {
	inWorld(t, 1, "ab", func(w *world) {
		w.step = byID
		w.sends.Go(func() { w.deliver("long", 1, time.Hour) })
		synctest.Wait()
		w.sends.Go(func() {
			if pods, _ := w.deliver("bad", 12, time.Hour); len(slices.Compact(pods)) != 12 || w.isEjected("a") || w.isEjected("b") {
				t.Errorf("the attempts went to %v, and the pods are %+v", pods, w.Describe(&w.target))
			}
		})
		time.Sleep(5 * time.Second)
		if res := send(w.client, &w.target, time.Hour); res.Err != nil || res.Waited > time.Millisecond {
			t.Errorf("a good event: %+v", res)
		}
		w.sends.Wait()
	})
}

func TestGroup_ReadmitsAPodWhoseEventsFailElsewhereToo(t *testing.T) {
	inWorld(t, 1, "ab", func(w *world) {
		w.step = byID
		for _, id := range strings.Fields("long bad-1 bad-2 bad-3 bad-4 bad-5") {
			w.sends.Go(func() { w.deliver(id, 2, time.Hour) })
			time.Sleep(time.Second)
		}
		before := w.isEjected("a") || w.isEjected("b")
		if w.sends.Wait(); !before || w.isEjected("a") || w.isEjected("b") {
			t.Errorf("ejected at first: %t; now: %+v", before, w.Describe(&w.target))
		}
	})
}

func TestGroup_OneBadEventAmongThousandsEjectsNoPod(t *testing.T) {
	inWorld(t, 0, "abcdef", func(w *world) {
		g := w.groups[w.target.Origin()]
		g.TakeFor("bad", "", 0).End(egress.Failing)
		for range 1500 {
			g.Take("", 0).End(egress.Healthy)
			time.Sleep(8 * time.Millisecond)
		}
		if got := fmt.Sprint(w.Describe(&w.target)); strings.Contains(got, "failed") {
			t.Error(got)
		}
	})
}

func TestGroup_ChoosesAPodLastAfterATimeout(t *testing.T) {
	for gap, want := range map[time.Duration]string{0: "failed:2", time.Second: "failed:1"} { // with a backlog, one more event tries the pod
		inWorld(t, 1, "ab", func(w *world) {
			workers, ends := map[string]chan bool{"a": make(chan bool, 1), "b": make(chan bool, 1)}, map[string]int{}
			w.step = func(rw http.ResponseWriter, r *http.Request) {
				workers[r.RemoteAddr] <- true
				byID(rw, r)
				<-workers[r.RemoteAddr]
			}
			for i, kind := range strings.Fields("long" + strings.Repeat(" good", 36)) {
				w.sends.Go(func() {
					if _, ok := w.deliver(fmt.Sprint(kind, "-", i), 1, 3*time.Second); !ok {
						w.add(ends, "failed", 1)
					}
				})
				time.Sleep(gap + time.Millisecond)
			}
			w.want(ends, want)
			time.Sleep(time.Minute) // let the workers finish
		})
	}
}
