package main

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/flowmodel"
)

// modelTimeout must outlast a Kafka restart on an overloaded machine, because all concurrent scenarios wait for the restart.
const modelTimeout = 8 * time.Minute

// This test plays the reference model's scenarios against a real dispatcher and a real broker, and kills both.
func TestProcessesDoWhatTheModelSays(t *testing.T) {
	t.Parallel()
	// Run several scenarios at once on shared processes, because starting Kafka takes more CPU time than twenty of them.
	atOnce, batches := uint64(scaled(2, 20)), uint64(scaled(1, 5))
	var both sync.WaitGroup
	for i, name := range []string{"nats", "kafka"} {
		start := []func(testing.TB) outside{startNATS, startKafka}[i]
		both.Go(func() {
			for batch := range batches {
				first := (2*batch + uint64(i)) * atOnce
				t.Run(fmt.Sprint(name, " from ", first), func(t *testing.T) { playHistories(t, start(t), first, atOnce) })
			}
		})
	}
	both.Wait()
}

// playHistories runs n generated scenarios ("histories") concurrently on one dispatcher.
func playHistories(t *testing.T, broker outside, first, n uint64) {
	shared := &modelProcesses{installation: install(t, "", ""), broker: broker, flows: make([]string, n)}
	shared.api = &adminapi.Client{URL: "http://" + shared.admin}
	shared.declared.Add(int(n))
	var all sync.WaitGroup
	for i := range n {
		var h *flowmodel.History
		steps := startEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { h.ServeHTTP(w, r) }))
		h = flowmodel.New(flowmodel.Options{Seed: first + i, Server: "http://" + steps.address, Tick: 50 * time.Millisecond, Patience: modelTimeout, Recorded: true})
		all.Go(func() {
			s := &modelInstallation{modelProcesses: shared, number: i, namespaces: h.Namespaces()}
			defer s.declare() // unblock the other scenarios even if -run skips this subtest
			t.Run(fmt.Sprint(first+i), func(t *testing.T) {
				s.t = t
				if err := h.Run(s); err != nil {
					t.Error(err)
				}
			})
		})
	}
	all.Wait()
	shared.alive(t)
}

// modelProcesses are the dispatcher and the broker that several scenarios share.
type modelProcesses struct {
	*installation
	broker   outside
	api      *adminapi.Client
	declared sync.WaitGroup // done once every scenario has written its initial flows
	started  sync.Once
	// disturbed is locked while a scenario stops and restarts the dispatcher or the broker.
	disturbed sync.Mutex

	mu    sync.Mutex
	flows []string // the YAML of each scenario
}

// modelInstallation implements flowmodel.System for one scenario, on the shared processes.
type modelInstallation struct {
	*modelProcesses
	t          *testing.T
	number     uint64
	namespaces []string
	once       sync.Once
}

func (s *modelInstallation) declare() { s.once.Do(s.declared.Done) }

// Apply writes the scenario's flows. It need not wait for a reload, because the model's changes never affect a result.
func (s *modelInstallation) Apply(yaml string) {
	s.write(yaml)
	s.declare()
	s.declared.Wait()
	s.started.Do(s.startAndAwait)
}

func (s *modelInstallation) write(yaml string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.flows[s.number] = yaml
	s.configure(s.t, strings.Join(s.flows, "")+configYAML(s.broker.config+fmt.Sprintf("  claim-check: \"threshold: %d\"\n", flowmodel.LargeBytes/2)))
}

func (s *modelInstallation) startAndAwait() {
	stdout := s.launch(s.t)
	go func() { _, _ = io.Copy(io.Discard, stdout) }() // ends when the process exits
	await.For(s.t, "the dispatcher to be ready", func() bool {
		s.alive(s.t)
		r, err := http.Get("http://" + s.admin + "/readyz")
		return err == nil && r.Body.Close() == nil && r.StatusCode == http.StatusOK
	})
}

func (s *modelInstallation) Do(r *http.Request) (*http.Response, error) {
	r.URL.Host, r.Host = s.listen, s.listen
	return http.DefaultClient.Do(r)
}

func (s *modelInstallation) Disturb(r *rand.Rand) {
	how := r.IntN(6)
	if !s.disturbed.TryLock() { // another scenario is restarting the processes, so just wait for it
		s.disturbed.Lock()
		how = -1
	}
	defer s.disturbed.Unlock()
	if how < 0 {
		return
	}
	if how == 0 {
		s.terminate(s.t)
	}
	if how > 1 {
		s.kill()
	}
	if how == 1 || how == 2 {
		s.broker.kill()
		s.broker.restart(s.t)
	}
	if how != 1 {
		s.startAndAwait()
	}
}

// insist retries a request while the dispatcher reconnects to its broker.
func (s *modelInstallation) insist(what string, request func() error) {
	var err error
	defer func() {
		if err != nil {
			s.t.Logf("%s: %v", what, err)
		}
	}()
	await.Within(s.t, modelTimeout, what, func() bool {
		err = request()
		return err == nil
	})
}

func (s *modelInstallation) Cancel(source, id string) (cancelled bool) {
	s.insist("the cancellation", func() error {
		_, err := s.api.Cancel(s.t.Context(), adminapi.Choice{Source: source, ID: id}, true)
		refused := new(adminapi.Error)
		if cancelled = err == nil; errors.As(err, &refused) && refused.Status < http.StatusInternalServerError {
			return nil // do not retry a 4xx: no run matches, or several do
		}
		return err
	})
	return cancelled
}

func (s *modelInstallation) Redrive() {
	for _, namespace := range s.namespaces {
		s.insist("the redrive", func() error {
			_, err := s.api.Redrive(s.t.Context(), adminapi.Choice{Namespace: namespace, SkipRemoved: true}, 0, func(adminapi.Progress) {})
			return err
		})
	}
}

func (s *modelInstallation) Runs() (all []flowmodel.Stay) {
	var runs []adminapi.Run
	for _, namespace := range s.namespaces {
		s.insist("the list of runs", func() error {
			some, err := s.api.Runs(s.t.Context(), adminapi.Choice{Namespace: namespace}, false)
			if err == nil {
				runs = append(runs, some...)
			}
			return err
		})
	}
	for _, r := range runs {
		all = append(all, flowmodel.Stay{
			ID: r.ID, Step: r.Subscription, Reason: r.Reason + " " + r.Because, DeadLetter: r.Reason == adminapi.AsDeadLetter,
			ForParts: r.Reason == adminapi.ForParts, AtTrigger: r.Reason == adminapi.ForParts && strings.HasSuffix(r.Subscription, "-all"),
		})
	}
	return all
}

// Recorded fetches the runs one by one. Asked for the id alone, the API returns only the latest runs, and an event that was posted
// repeatedly to nested flows has more.
func (s *modelInstallation) Recorded(id string) (all []history.Run) {
	var listed []history.Summary
	s.insist("the runs of "+id, func() (err error) {
		listed, err = s.api.Summaries(s.t.Context(), adminapi.Choice{ID: id, Limit: adminapi.MaxListed}, adminapi.RunFilter{})
		return err
	})
	for _, run := range listed {
		s.insist("the history of "+id, func() error {
			found, err := s.api.Recorded(s.t.Context(), adminapi.Choice{Namespace: run.Namespace, Flow: run.Flow, ID: id, Run: run.Run}, false)
			for _, r := range found.Runs {
				all = append(all, r.Run)
			}
			return err
		})
	}
	return all
}
