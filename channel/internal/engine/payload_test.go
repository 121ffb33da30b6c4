package engine_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

// Steps and sinks must see the same requests whether the data is in the record or in the store, and with or without the short circuit.
func TestPayload_AttemptsAndDeadLettersAreTheSameForSmallAndLargePayloads(t *testing.T) {
	failures := map[string]func(*egress.Request) egress.Result{
		"400 is final":         Status(400, "bad"),
		"503 is retried":       Status(503, strings.Repeat("x", 2000)),
		"no answer is retried": func(*egress.Request) egress.Result { return egress.Result{Err: errors.New("nobody")} },
		"bad reply is final":   func(*egress.Request) egress.Result { return egress.Result{Status: 200, Err: egress.ErrReply} },
	}
	data := RandomBytes(1, 4*Threshold)
	for name, failing := range failures {
		for _, k := range []int{0, 1, 2} {
			if k == 2 && name == "bad reply is final" {
				continue // nobody waits for the last step's reply: there is no dead letter to compare
			}
			t.Run(fmt.Sprintf("%s at step %d", name, k), func(t *testing.T) {
				want := ""
				for _, large := range []bool{false, true} {
					for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
						got := payloadTranscript(t, mode, k, failing, data, large)
						if want == "" {
							want = got
						}
						if got != want {
							t.Errorf("small, Never:\n%s\nlarge %v, %v:\n%s", want, large, mode, got)
						}
					}
				}
				if !strings.Contains(want, "http://dls") {
					t.Errorf("no dead letter:\n%s", want)
				}
			})
		}
	}
}

func payloadTranscript(
	t *testing.T, mode channel.ShortCircuit, k int, failing func(*egress.Request) egress.Result, data []byte, large bool,
) string {
	t.Helper()
	var out strings.Builder
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		for i := range 3 {
			w.Step(fmt.Sprintf("http://s%d", i), Reading(func(r *egress.Request, _ []byte) egress.Result { return PassOn(i)(r) }))
		}
		w.Step(fmt.Sprintf("http://s%d", k), Reading(func(r *egress.Request, _ []byte) egress.Result { return failing(r) }))
		w.Step("http://dls", Accept)
		w.Apply(Sequence(3, mode, func(i int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 2 + i, Delay: time.Second, Backoff: egress.Linear}
			s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://dls"}}
		})...)
		e := NewEvent("1")
		e.DataContentType, e.Data = "image/png", data
		if large {
			e = w.Large("1", data)
		}
		w.Publish("c0", e)
		w.Sleep(5 * time.Minute)
		synctest.Wait()
		w.Mu.Lock()
		defer w.Mu.Unlock()
		for _, c := range w.Calls {
			d, err := DataOf(c.Event)
			fmt.Fprintf(&out, "%s %s %s %s %v %v %v\n", c.URL, c.Event.ID, c.Event.Source, c.Event.Type, c.Event.Attributes, bytes.Equal(d, data), err)
		}
	})
	return out.String()
}

func TestPayload_GoesThroughEveryStepAndIsDeletedWhenNobodyCanNeedIt(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			var got [][]byte
			for i := range 3 {
				w.Step(fmt.Sprintf("http://s%d", i), PassOn(i))
			}
			w.Step("http://s3", Keeping(&got))
			w.Apply(Sequence(4, mode, nil)...)
			data := RandomBytes(1, 100*Threshold)
			w.Publish("c0", w.Large("1", data))
			synctest.Wait()
			WantData(t, got, data)
			w.WantObjects(1, "right after it was settled, when it may come back")
			w.Sleep(Discarded)
			w.WantObjects(0, "later")
			if n := w.Blobs.Calls(faultstore.Put); n != 1 {
				t.Errorf("%d objects were put, want 1", n)
			}
		})
	}
}

func TestPayload_EarlyDeletionSparesWhatSomebodyMayNeed(t *testing.T) {
	second := &channel.Subscription{
		UID: "second", Namespace: "ns", Name: "second", Subscriber: &egress.Target{URL: "http://second"},
		Policy: egress.Policy{Retry: 1000, Delay: 10 * time.Second, Backoff: egress.Linear},
	}
	tests := []struct {
		name string
		edit func([]*channel.Channel)
		step func(*egress.Request) egress.Result
		kept int
	}{
		{"completed", func([]*channel.Channel) {}, Accept, 0},
		{"kept, as there is no sink", func([]*channel.Channel) {}, Status(400, ""), 1},
		{"dead-lettered", func(c []*channel.Channel) {
			c[0].Subscriptions[0].DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://sink"}}
		}, Status(400, ""), 1},
		{"another group has it", func(c []*channel.Channel) {
			c[0].Subscriptions = append(c[0].Subscriptions, second)
		}, Accept, 1},
		{"another group may have it", func(c []*channel.Channel) { c[0].Shared = true }, Accept, 1},
		{"by reference", func(c []*channel.Channel) { c[0].Subscriptions[0].Subscriber.Reference = true }, Accept, 1},
	}
	for _, tt := range tests {
		Bubble(t, tt.name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.Step("http://s0", tt.step)
			w.Step("http://second", Status(503, ""))
			w.Step("http://sink", Accept)
			c := Sequence(1, channel.Never, nil)
			tt.edit(c)
			w.Apply(c...)
			w.Publish("c0", w.Large("1", RandomBytes(1, 10*Threshold)))
			w.Sleep(Discarded)
			w.WantObjects(tt.kept, "when it was settled")
		})
	}
}

// A step may use a link that it was given for as long as the link is valid.
func TestPayload_IsSweptOnlyAfterItsLinkExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://s0", Accept)
		c := Sequence(1, channel.Never, func(_ int, s *channel.Subscription) { s.Subscriber.Reference = true })
		w.Apply(c...)
		// Delay the event, so that the step receives its link a minute before the payload would expire.
		e := w.Large("1", RandomBytes(1, 10*Threshold))
		w.Sleep(PayloadTTL - time.Minute)
		w.Publish("c0", e)
		w.Sleep(Discarded)
		w.Sweep(c...)
		w.WantObjects(1, "while the link is valid")
		w.Sleep(2 * PayloadTTL)
		w.Sweep(c...)
		w.WantObjects(0, "when all is over")
	})
}

// A payload stays while its record waits for days, and is renewed when the event moves to the next channel.
func TestPayload_OutlivesItsTTLWhileARecordRefersToIt(t *testing.T) {
	if RaceEnabled || testing.Short() {
		t.Skip(DaysOfTicks)
	}
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		var got [][]byte
		w.Step("http://s0", Status(503, ""))
		w.Step("http://s1", Status(503, ""))
		c := Sequence(2, channel.Never, func(_ int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 1 << 20, Delay: time.Hour, Backoff: egress.Linear}
		})
		w.Apply(c...)
		data := RandomBytes(1, 10*Threshold)
		w.Publish("c0", w.Large("1", data))
		for range 5 {
			w.Sleep(PayloadTTL)
			w.Sweep(c...)
			w.WantObjects(1, "while its record is stuck")
		}
		w.Step("http://s0", PassOn(0)) // the event moves on to the second channel
		w.Sleep(10 * PayloadTTL)
		w.Sweep(c...)
		w.WantObjects(1, "while its record is stuck in the next channel")
		w.Step("http://s1", Keeping(&got))
		w.Sleep(20 * PayloadTTL)
		WantData(t, got, data)
		w.Sweep(c...)
		w.WantObjects(0, "when it was settled")
	})
}

// A crash between storing a payload and publishing its event leaves a payload without an event.
func TestPayload_AnOrphanIsSweptAfterItsTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		c := Sequence(1, channel.Never, nil)
		w.Apply(c...)
		w.Payload("ns/c0", RandomBytes(1, 10*Threshold))
		w.Sleep(PayloadTTL)
		w.Sweep(c...)
		w.WantObjects(1, "before its time is over for every clock")
		w.Sleep(time.Hour)
		w.Sweep(c...)
		w.WantObjects(0, "after its time")
	})
}

func TestPayload_StoreThatIsDownBlocksLargeEventsAndLosesNone(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		for _, op := range []faultstore.Op{faultstore.Open, faultstore.Read} {
			Bubble(t, fmt.Sprint(mode, " ", op), func(t *testing.T) {
				w := NewPayloadWorld(t)
				defer w.Stop()
				var got [][]byte
				small := 0
				w.Step("http://s0", Reading(func(r *egress.Request, _ []byte) egress.Result { return PassOn(0)(r) }))
				w.Step("http://sink", Accept)
				w.Step("http://s1", Reading(func(_ *egress.Request, data []byte) egress.Result {
					if len(data) < Threshold {
						small++
					} else {
						got = append(got, data)
					}
					return egress.Result{Status: 202}
				}))
				w.Apply(Sequence(2, mode, func(_ int, s *channel.Subscription) {
					s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://sink"}}
				})...)
				data := RandomBytes(1, 100*Threshold)
				e := w.Large("1", data)
				w.Blobs.SetPlan(func(o faultstore.Op, _ string) error {
					if o == op {
						return claimcheck.ErrUnavailable
					}
					return nil
				})
				w.Publish("c0", e)
				for i := range 10 {
					w.Sleep(time.Minute)
					w.Publish("c0", NewEvent(fmt.Sprint("small ", i)))
				}
				synctest.Wait()
				if len(got) != 0 || small != 10 {
					t.Errorf("%d large and %d small events were delivered while the store was down, want 0 and 10", len(got), small)
				}
				if n := w.Lag("c0", "u0"); n != 1 {
					t.Errorf("%d records wait, want 1", n)
				}
				w.Blobs.SetPlan(nil)
				w.Sleep(time.Minute)
				WantData(t, got, data)
				if n := len(w.Called("http://sink")); n != 0 {
					t.Errorf("%d dead letters: a store that is down is nobody's fault", n)
				}
			})
		}
	}
}

// The store fails in the middle of a read. The payload must be opened again and delivered complete.
func TestPayload_StreamThatBreaksOffIsOpenedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		var got [][]byte
		w.Step("http://s0", Keeping(&got))
		w.Apply(Sequence(1, channel.Never, nil)...)
		data := RandomBytes(1, 200*Threshold)
		e := w.Large("1", data)
		reads := 0
		w.Blobs.SetPlan(func(op faultstore.Op, _ string) error {
			if op == faultstore.Read {
				if reads++; reads%3 == 2 && reads < 12 {
					return claimcheck.ErrUnavailable
				}
			}
			return nil
		})
		w.Publish("c0", e)
		w.Sleep(10 * time.Minute)
		WantData(t, got, data)
	})
}

func TestPayload_ALostPayloadCausesADeadLetterWithTheReason(t *testing.T) {
	data := RandomBytes(1, 100*Threshold)
	for name, lose := range map[string]func(*PayloadWorld, string) error{
		"deleted behind our back": func(w *PayloadWorld, name string) error {
			return w.Blobs.Delete(context.Background(), name)
		},
		"corrupted": func(w *PayloadWorld, name string) error {
			return w.Blobs.Overwrite(context.Background(), name, func(b []byte) []byte { b[7] ^= 1; return b })
		},
		"shortened": func(w *PayloadWorld, name string) error {
			return w.Blobs.Overwrite(context.Background(), name, func(b []byte) []byte { return b[:len(b)/2] })
		},
	} {
		for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
			for _, at := range []int{0, 1} {
				for _, toChannel := range []bool{false, true} {
					Bubble(t, fmt.Sprint(name, " ", mode, " before step ", at, ", sink is a channel ", toChannel), func(t *testing.T) {
						w := NewPayloadWorld(t)
						defer w.Stop()
						var got [][]byte
						e := w.Large("1", data)
						object := w.Objects()[0]
						for i := range 2 {
							w.Step(fmt.Sprintf("http://s%d", i), Reading(func(r *egress.Request, data []byte) egress.Result {
								if i == at {
									got = append(got, data)
								}
								if i+1 == at {
									if err := lose(w, object); err != nil {
										t.Error(err)
									}
								}
								return PassOn(i)(r)
							}))
						}
						sink := &channel.Destination{Target: egress.Target{URL: "http://sink"}}
						channels := Sequence(2, mode, func(_ int, s *channel.Subscription) {
							s.Policy = egress.Policy{Retry: 2, Delay: time.Second, Backoff: egress.Linear}
							s.DeadLetter = sink
						})
						if toChannel {
							*sink = channel.Destination{Channel: "ns/dead"}
							channels = append(channels, &channel.Channel{Namespace: "ns", Name: "dead", Subscriptions: []*channel.Subscription{{
								UID: "dead", Namespace: "ns", Name: "dead", Subscriber: &egress.Target{URL: "http://sink"},
							}}})
						}
						w.Step("http://sink", Reading(func(*egress.Request, []byte) egress.Result { return egress.Result{Status: 202} }))
						w.Apply(channels...)
						if at == 0 {
							if err := lose(w, object); err != nil {
								t.Fatal(err)
							}
						}
						w.Publish("c0", e)
						w.Sleep(10 * time.Minute)
						if len(got) != 0 {
							t.Errorf("%d bytes were delivered as if they were whole", len(got[0]))
						}
						letters := w.Called("http://sink")
						if len(letters) == 0 {
							t.Fatal("there is no dead letter")
						}
						last := letters[len(letters)-1].Event
						if last.ID != "1" || last.Size() != 0 || last.Get("knativeerrorcode") != "500" || last.Get("knativeerrordata") == "" {
							t.Errorf("the dead letter is %+v", last)
						}
						for i := range 2 {
							if n := w.Lag(fmt.Sprintf("c%d", i), fmt.Sprintf("u%d", i)); n != 0 {
								t.Errorf("channel %d: %d records left", i, n)
							}
						}
					})
				}
			}
		}
	}
}

func TestPayload_ReferenceIsALinkWithoutDataAndAnUnchangedAnswerIsNotStoredAgain(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			var got [][]byte
			var links []string
			for i := range 2 {
				w.Step(fmt.Sprintf("http://s%d", i), func(r *egress.Request) egress.Result {
					link := r.Event.Get("dataref")
					links = append(links, link)
					if r.Event.Size() != 0 || len(r.Extra) != 1 || r.Extra[0].Name != "sidestep-claim" {
						t.Errorf("by reference came %d bytes and the headers %v", r.Event.Size(), r.Extra)
					}
					return PassOn(i)(r)
				})
			}
			w.Step("http://s2", Reading(func(r *egress.Request, data []byte) egress.Result {
				got = append(got, data)
				if ref := r.Event.Get("dataref"); ref != "" || len(r.Extra) != 0 {
					t.Errorf("by value came the dataref %q and the headers %v", ref, r.Extra)
				}
				return egress.Result{Status: 202}
			}))
			w.Apply(Sequence(3, mode, func(i int, s *channel.Subscription) { s.Subscriber.Reference = i < 2 })...)
			data := RandomBytes(1, 100*Threshold)
			w.Publish("c0", w.Large("1", data))
			synctest.Wait()
			WantData(t, got, data)
			for _, link := range links {
				path, ok := strings.CutPrefix(link, LinkBase)
				if _, _, err := w.Checkroom.ParseLink(path); !ok || err != nil {
					t.Errorf("the dataref %.80q is no link of ours: %v", link, err)
				}
			}
			if n := len(w.Objects()); len(links) != 2 || n != 1 {
				t.Errorf("%d links, %d objects; want 2 and 1", len(links), n)
			}
		})
	}
}

// Each retry carries a fresh link with its full lifetime.
func TestPayload_EachAttemptGetsAFreshLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		attempts := 0
		w.Step("http://s0", func(r *egress.Request) egress.Result {
			attempts++
			if _, until, err := w.Checkroom.ParseLink(strings.TrimPrefix(r.Event.Get("dataref"), LinkBase)); err != nil || time.Until(until) < LinkTTL {
				t.Errorf("attempt %d: the link is valid until %v, %v", attempts, until, err)
			}
			if attempts < 4 {
				return Status(503, "")(r)
			}
			return Accept(r)
		})
		w.Apply(Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
			s.Subscriber.Reference = true
			s.Policy = egress.Policy{Retry: 10, Delay: 2 * LinkTTL, Backoff: egress.Linear}
		})...)
		w.Publish("c0", w.Large("1", RandomBytes(1, 10*Threshold)))
		w.Sleep(30 * LinkTTL)
		if attempts != 4 {
			t.Errorf("%d attempts, want 4", attempts)
		}
	})
}

// A reference that a client sends is passed on unchanged, and never followed.
func TestPayload_DatarefOfAClientIsNeitherFollowedNorReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		var seen []string
		for i := range 2 {
			w.Step(fmt.Sprintf("http://s%d", i), func(r *egress.Request) egress.Result {
				seen = append(seen, fmt.Sprint(r.Event.Get("dataref"), " ", r.Event.Size(), " ", len(r.Extra)))
				return PassOn(i)(r)
			})
		}
		w.Apply(Sequence(2, channel.Never, func(_ int, s *channel.Subscription) { s.Subscriber.Reference = true })...)
		const ref = "file:///etc/passwd"
		e := NewEvent("1").With(event.Attribute{Name: "dataref", Value: ref})
		e.Data = nil
		w.Publish("c0", e)
		large := w.Large("2", RandomBytes(1, 10*Threshold)).With(event.Attribute{Name: "dataref", Value: ref})
		w.Publish("c0", large)
		synctest.Wait()
		counts := map[string]int{}
		for _, s := range seen {
			counts[s]++
		}
		if counts[ref+" 0 0"] != 2 || counts[fmt.Sprint(ref, " ", 10*Threshold, " 0")] != 2 {
			t.Errorf("the steps saw %v", counts)
		}
	})
}

// A claim (a signed reference to a payload) must be ignored if it is forged or belongs to another channel.
func TestPayload_AForeignOrForgedClaimIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		var got [][]byte
		w.Step("http://s0", Keeping(&got))
		w.Step("http://sink", Accept)
		c := Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
			s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://sink"}}
		})
		w.Apply(c...)
		of := func(owner string) string {
			claim, err := w.Checkroom.Store(t.Context(), claimcheck.Payload{Owner: owner, Length: -1, Rest: strings.NewReader("secret of " + owner)})
			if err != nil {
				t.Fatal(err)
			}
			h, err := w.Checkroom.Header(claim)
			if err != nil {
				t.Fatal(err)
			}
			return h
		}
		own := of("ns/c0")
		forged := strings.Replace(own, own[20:24], "AAAA", 1)
		for i, header := range []string{of("ns/other"), of("other/c0"), forged, "x", strings.Repeat("A", 4000)} {
			for _, data := range []string{"", "plain"} {
				e := NewEvent(fmt.Sprint(i))
				e.Data = []byte(data)
				r := event.ToRecord(e, backend.Header{Name: "sidestep-claim", Value: header})
				if err := w.Backend.Publish(t.Context(), "ns/c0", &r); err != nil {
					t.Fatal(err)
				}
			}
		}
		w.Sleep(time.Hour)
		for _, d := range got {
			if string(d) != "plain" {
				t.Errorf("a step got %q", d)
			}
		}
		if n := len(w.Called("http://sink")); len(got) != 5 || n != 5 {
			t.Errorf("%d events with data were delivered, %d without are dead letters; want 5 and 5", len(got), n)
		}
	})
}

// A payload belongs to one namespace, so an event that enters another namespace needs its own copy.
func TestPayload_IsCopiedWhenItEntersAnotherNamespace(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			var got [][]byte
			w.Step("http://s0", PassOn(0))
			w.Step("http://s1", Keeping(&got))
			c := Sequence(2, mode, nil)
			c[1].Namespace, c[0].Subscriptions[0].Reply.Channel = "there", "there/c1"
			w.Apply(c...)
			data := RandomBytes(1, 100*Threshold)
			w.Publish("c0", w.Large("1", data))
			synctest.Wait()
			WantData(t, got, data)
			if mode == channel.Never {
				there := 0
				for _, o := range w.Objects() {
					if strings.HasPrefix(o, "payload/there/") {
						there++
					}
				}
				if there != 1 {
					t.Errorf("the objects are %v: want one of the namespace there", w.Objects())
				}
			}
			w.Sleep(Discarded)
			w.WantObjects(0, "when all was settled")
		})
	}
}

// A record whose ack failed will be redelivered, and still needs its payload.
func TestPayload_StaysIfTheAckFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t, func(c *channel.Config) {
			c.Backend = faultbackend.New(c.Backend, faultbackend.Script(faultbackend.Rule{
				Op: faultbackend.Ack, First: 1, Last: -1, Fault: faultbackend.Fault{Do: faultbackend.Fail, Err: backend.ErrClosed},
			}))
		})
		defer w.Stop()
		w.Step("http://s0", Accept)
		w.Apply(Sequence(1, channel.Never, nil)...)
		w.Publish("c0", w.Large("1", RandomBytes(1, 10*Threshold)))
		w.Sleep(Discarded)
		if n := w.Lag("c0", "u0"); n != 1 {
			t.Fatalf("%d records are left, want 1", n)
		}
		w.WantObjects(1, "while its record is there")
	})
}

// At shutdown, a payload may be deleted only once its record's ack is durable, because a redelivery would need it.
func TestPayload_IsDeletedAtShutdownOnceItsAckIsSafe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		w.Step("http://s0", Accept)
		w.Apply(Sequence(1, channel.Never, nil)...)
		w.Publish("c0", w.Large("1", RandomBytes(1, 10*Threshold)))
		synctest.Wait()
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			w.Stop()
		}()
		synctest.Wait()
		w.WantObjects(1, "as soon as it stops")
		<-stopped
		w.WantObjects(0, "when it has stopped")
	})
}

// An event for a channel without subscriptions is not stored in any log, so nothing needs its payload.
func TestPayload_IsDeletedIfItsChannelHasNoSubscription(t *testing.T) {
	late := &channel.Subscription{UID: "late", Namespace: "ns", Name: "late", Subscriber: &egress.Target{URL: "http://late"}}
	for name, tt := range map[string]struct {
		then func(*channel.Channel)
		kept int
	}{
		"nobody":                     {func(*channel.Channel) {}, 0},
		"somebody came meanwhile":    {func(c *channel.Channel) { c.Subscriptions = append(c.Subscriptions, late) }, 1},
		"somebody is about to come":  {func(c *channel.Channel) { c.Shared = true }, 1},
		"the channel was taken away": {nil, 1},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.Apply(&channel.Channel{Namespace: "ns", Name: "c0"})
			w.Publish("c0", w.Large("1", RandomBytes(1, 10*Threshold)))
			if tt.then == nil {
				w.Apply()
			} else {
				c := &channel.Channel{Namespace: "ns", Name: "c0"}
				tt.then(c)
				w.Apply(c)
			}
			w.Sleep(Discarded)
			w.WantObjects(tt.kept, "after a while")
		})
	}
}

// The step first passes the payload on unchanged, and the process dies before the ack. After redelivery, the step answers with
// different data. Acking the redelivered record must not delete the payload, because the first answer still refers to it.
func TestPayload_StaysIfAnEarlierDeliveryPassedItOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t, func(c *channel.Config) {
			c.Backend = faultbackend.New(c.Backend, faultbackend.Script(faultbackend.Rule{
				Op: faultbackend.Ack, First: 1, Last: -1, Fault: faultbackend.Fault{Do: faultbackend.Drop},
			}))
		})
		data, other := RandomBytes(1, 10*Threshold), RandomBytes(2, 10*Threshold)
		var got [][]byte
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", Status(503, ""))
		c := Sequence(2, channel.Never, func(_ int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 100, Delay: 10 * time.Second}
		})
		w.Apply(c...)
		w.Publish("c0", w.Large("1", data))
		synctest.Wait()
		w.Stop() // this acts as a crash, because the faulty backend has let no ack through
		_ = w.Backend.Close(context.Background())

		w.Step("http://s0", Reply(func(in *event.Event) *event.Event {
			out := *in
			out.Payload = w.Payload("ns/c1", other)
			return &out
		}))
		w.Backend = w.World.Store.Connect()
		w.Start(func(c *channel.Config) { c.Claims = w.Claims })
		defer w.Stop()
		w.Apply(c...)
		w.Sleep(time.Minute)
		w.Step("http://s1", Keeping(&got))
		w.Sleep(time.Hour)
		for _, d := range got {
			if !bytes.Equal(d, data) && !bytes.Equal(d, other) {
				t.Errorf("the second step got %d bytes of neither answer", len(d))
			}
		}
		if len(got) == 0 {
			t.Error("the event never came to the second step: its payload was deleted")
		}
		if n := w.Lag("c1", "u1"); n != 0 {
			t.Errorf("%d records are left", n)
		}
	})
}

// The branches of a Parallel share a payload. A finished branch must not delete it while another branch still needs it.
func TestPayload_StaysUntilAllBranchesAreDone(t *testing.T) {
	Bubble(t, "branches", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		var got [][]byte
		w.Step("http://s1", Accept)
		away := true
		w.Step("http://s2", func(r *egress.Request) egress.Result {
			if away {
				return egress.Result{Status: 503, Err: egress.ErrStatus}
			}
			return Keeping(&got)(r)
		})
		front := &channel.Channel{Namespace: "ns", Name: "c0"}
		channels := []*channel.Channel{front}
		for _, n := range []string{"1", "2"} {
			front.Subscriptions = append(front.Subscriptions, &channel.Subscription{
				UID: "filter" + n, Namespace: "ns", Name: "filter" + n, Reply: &channel.Destination{Channel: "ns/c" + n},
			})
			channels = append(channels, &channel.Channel{Namespace: "ns", Name: "c" + n, Subscriptions: []*channel.Subscription{{
				UID: "branch" + n, Namespace: "ns", Name: "branch" + n, Subscriber: &egress.Target{URL: "http://s" + n},
				Policy: egress.Policy{Retry: 1000, Delay: time.Second, Backoff: egress.Linear},
			}}})
		}
		w.Apply(channels...)
		data := RandomBytes(1, 10*Threshold)
		w.Publish("c0", w.Large("1", data))
		w.Sleep(3 * Discarded)
		w.Serial.Lock()
		away = false
		w.Serial.Unlock()
		w.Sleep(5 * time.Minute)
		WantData(t, got, data)
	})
}

// An event kept for replay is deleted together with its payload. A payload that was passed on is left to the periodic sweep.
func TestPayload_LivesAsLongAsItsRetainedEvent(t *testing.T) {
	for name, left := range map[string]int{"the last step": 0, "passed on": 1} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			var got [][]byte
			w.Step("http://s0", Keeping(&got))
			c := Sequence(1, channel.Never, nil)
			if left > 0 {
				c = Sequence(2, channel.Never, nil)
				w.Step("http://s0", PassOn(0))
				w.Step("http://s1", Keeping(&got))
			}
			c[0].Retain = 8 * time.Hour
			w.Apply(c...)
			data := RandomBytes(1, 10*Threshold)
			w.Publish("c0", w.Large("1", data))
			w.Sleep(7 * time.Hour)
			w.WantObjects(1, "within its time")
			if all, err := w.Dispatcher.Delivered(t.Context(), channel.ReplayChoice{}); err != nil || all[0].Bytes != int64(len(data)) {
				t.Errorf("kept are %+v, %v", all, err)
			}
			if p := w.Replay(channel.ReplayChoice{}, nil, 0); p.Done != 1 {
				t.Errorf("ended with %+v", p)
			}
			w.Sleep(time.Minute)
			WantData(t, got, data, data)
			w.WantObjects(1, "when it was sent again")
			w.Sleep(3 * time.Hour)
			w.WantObjects(left, "when its time is over")
			w.Sleep(2 * PayloadTTL)
			w.Sweep(c...)
			w.WantObjects(0, "after a sweep")
		})
	}
}

func TestPayload_IsDeletedEvenAfterItsChannelIsDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://a", Accept)
		table := Steps("a", egress.Policy{})
		w.Apply(Pausing(table, "u0")...)
		w.Publish("c0", w.Large("1", make([]byte, 1<<20)))
		removed := *table[0]
		removed.Draining = true
		w.Apply(&removed)
		w.Sleep(time.Second)
		w.WantCalls("http://a", 1)
		w.Apply()
		if err := w.Backend.DeleteLog(t.Context(), "ns/c0"); err != nil {
			t.Fatal(err)
		}
		w.WantNoneLeft()
	})
}

func TestPayload_ADeadLetterKeepsItsLargeAnswerWhenItsPositionIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, data := NewPayloadWorld(t), RandomBytes(1, 1<<20)
		defer w.Stop()
		echo := func(r *egress.Request) egress.Result { return egress.Result{Status: 200, Reply: r.Event} }
		w.Step("http://a", echo)
		w.Step("http://b", echo)
		w.Step("http://reply", Status(400, "no"))
		withReply := func(letters string) []*channel.Channel {
			table := Steps(letters, egress.Policy{})
			table[len(table)-1].Subscriptions[0].Reply = ToURL("reply")
			return table
		}
		w.Apply(withReply("ab")...)
		w.Publish("c0", w.Large("1", data))
		w.Sleep(time.Minute)
		lost := withReply("ab")[1]
		lost.Draining = true
		w.Apply(append(withReply("b"), lost)...)
		w.Sleep(time.Minute)
		w.Apply(withReply("b")...)
		var got [][]byte
		w.Step("http://reply", Keeping(&got))
		w.Redrive(channel.LetterChoice{}, 0)
		w.Sleep(time.Minute)
		WantData(t, got, data)
		w.WantCalls("http://b", 1)
	})
}
