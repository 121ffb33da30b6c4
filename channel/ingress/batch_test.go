package ingress_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/ingress"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// fullAtThird refuses events with the data 3.
type fullAtThird struct{ backend.Backend }

func (b fullAtThird) Publish(ctx context.Context, log string, r *backend.Record) error {
	if string(r.Data) == "3" {
		return backend.ErrTooLarge
	}
	return b.Backend.Publish(ctx, log, r)
}

func TestBatch_IsCheckedWholeAndStoredEventByEvent(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(s *setup) {
		s.payloads, s.wrap = true, func(b backend.Backend) backend.Backend { return fullAtThird{b} }
	})
	f.handler.Admit = func(context.Context, *channel.Channel, string) (func(*event.Event) error, error) {
		return func(e *event.Event) error {
			return map[string]error{"bad": ingress.Refuse(http.StatusForbidden, "not this one")}[e.ID]
		}, nil
	}
	f.serve()
	one := func(id, data string) string {
		return fmt.Sprintf(`{"specversion": "1.0", "id": %q, "source": "/s", "type": "t", "data": %s}`, id, data)
	}
	post := func(rest string, pairs ...string) answer {
		return f.postWith(" ["+one("a", "1")+" , "+rest+"]", append(pairs, "Content-Type", "application/cloudevents-batch+json")...)
	}
	post(one("", "2")).want(t, http.StatusBadRequest, "", "event 2 of 2", "id is missing")
	post(one("b", "NaN")).want(t, http.StatusBadRequest, "", "event 2: invalid character 'N'")
	post(one("bad", "2")).want(t, http.StatusForbidden, "", `event 2 of 2 (id "bad")`)
	post(one(strings.Repeat("i", limit), "2")).want(t, http.StatusRequestEntityTooLarge, "", "event 2")
	post(strings.Repeat("0,", 999)+"0").want(t, http.StatusRequestEntityTooLarge, "", "1000 events")
	post(one("b", "2"), "Prefer", "wait=1").want(t, http.StatusBadRequest, "", "Prefer")
	post(one("b", "2"), flow.ContextHeader, "x").want(t, http.StatusBadRequest, "", flow.ContextHeader)
	f.wantStored(0)

	large := `"` + strings.Repeat("x", threshold) + `"`
	post(one("b", large)+","+one("c", large)).want(t, http.StatusAccepted, "")
	post(one("d", "3")+","+one("e", "4")).want(t, http.StatusServiceUnavailable, "1", "event 2 of 3")
	f.wantStored(4)
	f.wantBudgetFree()
	step, got, keys := f.subscribe(), []string{}, map[string]bool{}
	for range 4 {
		d := step.next(t)
		got, keys[d.header.Get("Idempotency-Key")] = append(got, d.header.Get("Ce-Id")+d.body), true
	}
	if slices.Sort(got); !slices.Equal(got, []string{"a1", "a1", "b" + large, "c" + large}) || len(keys) != 3 {
		t.Errorf("the step got %.20q with the keys %v", got, keys)
	}
}

func TestBatch_ThatIsTooLargeIsNotCalledAnEvent(t *testing.T) {
	t.Parallel()
	f := newFixture(t).serve()
	for _, length := range []int64{limit + 1, -1} {
		f.post(strings.Repeat(" ", limit+1), func(r *http.Request) {
			r.Header.Set("Content-Type", "application/cloudevents-batch+json")
			r.ContentLength = length
		}).want(t, http.StatusRequestEntityTooLarge, "", "the batch ", "4096")
	}
	f.wantStored(0)
}

func TestBatch_InGzipStaysWithinMaxBacklog(t *testing.T) {
	t.Parallel()
	f, c := newFixture(t).serve(), aChannel()
	c.MaxBacklog, c.Subscriptions = 5, []*channel.Subscription{{UID: group, Namespace: "ns", Name: "s", Paused: true, Subscriber: &egress.Target{URL: f.url}}}
	f.apply(c)
	post := func(n int) answer {
		events := strings.Repeat(`,{"specversion": "1.0", "id": "a", "source": "/s", "type": "t"}`, n)
		return f.postWith(gzipped("["+events[1:]+"]"), "Content-Type", "application/cloudevents-batch+json", "Content-Encoding", "gzip")
	}
	post(100).want(t, http.StatusRequestEntityTooLarge, "", "inflated")
	post(6).want(t, http.StatusRequestEntityTooLarge, "", "maxBacklog")
	post(3).want(t, http.StatusAccepted, "")
	post(3).want(t, http.StatusServiceUnavailable, "5", "3 more do not fit; no event of the batch is stored")
	post(2).want(t, http.StatusAccepted, "")
	f.wantStored(5)
	f.wantBudgetFree()
}

func TestBatch_InGzipMayExceedAWorkflowsInput(t *testing.T) {
	t.Parallel()
	f := echoWorkflow(t, nil)
	h := &ingress.Handler{Dispatcher: f.dispatcher, Budget: budget.New(256 << 20), MaxEventBytes: limit, MaxBodyBytes: 2 * workflow.MaxData}
	body := gzipped(`[{"specversion": "1.0", "id": "a", "source": "/s", "type": "t"}` + strings.Repeat(" ", workflow.MaxData) + "]")
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "http://"+host+"/", strings.NewReader(body))
	r.Header = http.Header{"Content-Type": {"application/cloudevents-batch+json"}, "Content-Encoding": {"gzip"}}
	if h.ServeHTTP(w, r); w.Code != http.StatusAccepted {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

func TestBatch_CountsAgainstThePayloadQuotaWhileItIsStored(t *testing.T) {
	t.Parallel()
	f := newFixture(t, withPayloads).serve()
	const quota = 15 * threshold
	if err := f.dispatcher.Tune(channel.Tuning{Threshold: threshold, MaxEventBytes: maxEvent, PayloadQuota: quota}); err != nil {
		t.Fatal(err)
	}
	await.For(t, "the quota", func() bool { return f.room.Room("ns", 2*quota) != nil })
	post := func() answer {
		return f.postWith(`[{"specversion": "1.0", "id": "a", "source": "/s", "type": "t", "data": "`+strings.Repeat("x", 10*threshold)+`"}]`,
			"Content-Type", "application/cloudevents-batch+json")
	}
	var storing atomic.Bool
	second := make(chan answer, 1)
	f.payloads.SetPlan(func(op faultstore.Op, _ string) error {
		if op == faultstore.Put && !storing.Swap(true) {
			second <- post()
		}
		return nil
	})
	post().want(t, http.StatusAccepted, "")
	(<-second).want(t, http.StatusServiceUnavailable, "5", "quota")
}
