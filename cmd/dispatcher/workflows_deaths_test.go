package main

import (
	"bytes"
	"encoding/base64"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// deathTrial runs one workflow that makes a call, computes for a while, and makes another call. Each call blocks until released.
type deathTrial struct {
	t       *testing.T
	all     []*installation
	store   string
	arrived chan heldCall
}

type heldCall struct {
	path string
	end  chan struct{}
}

func startDeathTrial(t *testing.T, broker outside, dispatchers int) *deathTrial {
	r := &deathTrial{t: t, store: t.TempDir(), arrived: make(chan heldCall, 16)}
	s := startPlainServer(t, func(_ http.ResponseWriter, req *http.Request, _ int) bool {
		call := heldCall{req.URL.Path, make(chan struct{})}
		r.arrived <- call
		select {
		case <-call.end:
		case <-req.Context().Done():
		}
		return false
	})
	const computes = "for: {in: '[range(5)]'}, do: [add: {set: 'reduce range(4000) as $i (.; . + 1)'}]"
	// With "durability: start" the run starts over after a kill, so the test can try again if a kill came too late.
	files := workflowYAML("sum", "sidestep.dev/channel: {durability: start}", "do: [a: {"+s.post("before", ".")+"}, b: {"+computes+"}, c: {"+s.post("after", ".")+"}]") +
		configYAML(broker.config+"  claim-check: 'store: file://"+r.store+"'\n  dispatch: 'checkpointAfter: 1h'\n")
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte(base64.RawURLEncoding.EncodeToString(bytes.Repeat([]byte("k"), 32))), 0o600); err != nil {
		t.Fatal(err)
	}
	for range dispatchers {
		i := install(t, files, "")
		i.args = []string{"--key", key}
		i.start(t)
		r.all = append(r.all, i)
	}
	return r
}

// call waits for the run's next call, and returns the dispatcher that makes it.
func (r *deathTrial) call(path string) (heldCall, *installation) {
	r.t.Helper()
	var call heldCall
	await.For(r.t, "the call of "+path, func() bool {
		if len(r.arrived) > 0 {
			call = <-r.arrived // skip a delayed call from a killed process
		}
		return call.path == path
	})
	at := slices.IndexFunc(r.all, func(i *installation) bool { return i.metric(r.t, "sidestep_records_in_flight") != "0" })
	if at < 0 {
		r.t.Fatal("no dispatcher has the run")
	}
	return call, r.all[at]
}

// noted returns the run's crash count. The dispatcher stores the count in advance, in case it dies while computing. The result is
// 0 until the run reaches its fourth computation, which is the long one.
func (r *deathTrial) noted() int {
	names, _ := filepath.Glob(filepath.Join(r.store, "global-note", "computing-*"))
	for _, name := range names {
		text, _ := os.ReadFile(name)
		if found := deathNote.FindSubmatch(text); found != nil && !strings.HasSuffix(name, ".tmp") {
			return int(found[1][0] - '0')
		}
	}
	return 0
}

var deathNote = regexp.MustCompile(`(\d) 4`)

// killWhileItComputes tries to kill the dispatcher during a computation, restarts the dispatcher, and returns the run's crash
// count. If the kill is mistimed, the count is unchanged. If the last computation had already finished, the count is 0.
func (r *deathTrial) killWhileItComputes(before int) (deaths int) {
	call, i := r.call("/before")
	close(call.end)
	for began := time.Now(); r.noted() <= before && len(r.arrived) == 0 && time.Since(began) < patience; {
		time.Sleep(time.Millisecond)
	}
	i.kill()
	if deaths = r.noted(); deaths > before+1 {
		r.t.Fatalf("one kill has made %d deaths of %d", deaths, before)
	}
	i.start(r.t)
	return deaths
}

func TestOnlyKillsWhileARunComputesMakeADeadLetter(t *testing.T) {
	t.Parallel()
	embedded := func(testing.TB) outside { return outside{} }
	for name, start := range map[string]func(testing.TB) outside{"embedded": embedded, "nats": startNATS, "kafka": startKafka} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dispatchers, killsInCalls := 1, 5
			if name != "embedded" {
				dispatchers, killsInCalls = 2, scaled(1, 5) // a broker takes seconds to notice a dead client
			}
			r := startDeathTrial(t, start(t), dispatchers)
			first := r.all[0]
			first.startRun(t, "sum", "a", "7")
			for range killsInCalls {
				_, i := r.call("/before")
				i.kill()
				i.start(t)
			}
			for deaths, kills := 0, 0; deaths < 3; kills++ {
				if kills == 40 {
					t.Fatal("the run computes without a note")
				}
				deaths = r.killWhileItComputes(deaths)
			}
			api := adminapi.Client{URL: "http://" + first.admin}
			var dead []adminapi.DeadLetter
			await.For(t, "the dead letter", func() bool {
				dead, _ = api.DeadLetters(t.Context(), adminapi.Choice{All: true}, false)
				return len(dead) > 0 || len(r.arrived) > 0
			})
			if len(dead) != 1 || dead[0].Cause != "ends-process" || !strings.Contains(dead[0].Why, "has died 3 times") {
				t.Fatalf("got the dead letters %+v", dead)
			}
			if got := first.outputOf("a"); !strings.HasPrefix(got, "502") {
				t.Errorf("the caller has got %s", got)
			}
			if _, err := api.Redrive(t.Context(), adminapi.Choice{All: true}, adminapi.Unlimited, nil); err != nil {
				t.Fatal(err)
			}
			for _, path := range []string{"/before", "/after"} {
				call, _ := r.call(path)
				close(call.end)
			}
			await.For(t, "the output after the redrive", func() bool { return first.outputOf("a") == "20007" })
		})
	}
}
