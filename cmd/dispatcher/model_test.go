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

	"github.com/sidestep-dev/sidestep/internal/ops/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/flowmodel"
)

// The histories of the reference model, with a real dispatcher and a real broker that are killed.
func TestProcessesDoWhatTheModelSays(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes long: it starts processes and kills them")
	}
	const atOnce = 8 // a history mostly waits for its broker to notice a kill
	var all sync.WaitGroup
	turns := make(chan struct{}, atOnce)
	for seed := range uint64(scaled(4, 200)) {
		name, start := "nats", startNATS
		if seed%2 == 1 {
			name, start = "kafka", startKafka
		}
		turns <- struct{}{}
		all.Go(func() {
			defer func() { <-turns }()
			t.Run(fmt.Sprint(seed, " on ", name), func(t *testing.T) {
				var h *flowmodel.History
				steps := startEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { h.ServeHTTP(w, r) }))
				h = flowmodel.New(flowmodel.Options{Seed: seed, Server: "http://" + steps.address, Tick: 50 * time.Millisecond, Patience: 2 * patience})
				s := &modelInstallation{t: t, installation: install(t, "", ""), broker: start(t)}
				s.api = &adminapi.Client{URL: "http://" + s.admin}
				if err := h.Run(s); err != nil {
					t.Error(err)
				}
				s.alive(t)
			})
		})
	}
	all.Wait()
}

// modelInstallation is a flowmodel.System.
type modelInstallation struct {
	*installation
	t      *testing.T
	broker outside
	api    *adminapi.Client
}

// Apply does not wait for an edit: the model's edits change no result, whenever they apply.
func (s *modelInstallation) Apply(yaml string) {
	s.configure(s.t, yaml+configYAML(s.broker.config+fmt.Sprintf("  claim-check: \"threshold: %d\"\n", flowmodel.LargeBytes/2)))
	if s.cmd == nil {
		s.startAndAwait()
	}
}

func (s *modelInstallation) startAndAwait() {
	stdout := s.launch(s.t)
	go func() { _, _ = io.Copy(io.Discard, stdout) }() // until the process ends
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

// insist repeats a request while the dispatcher is still finding its broker again.
func (s *modelInstallation) insist(what string, request func() error) {
	var err error
	defer func() {
		if err != nil {
			s.t.Logf("%s: %v", what, err)
		}
	}()
	await.For(s.t, what, func() bool {
		err = request()
		return err == nil
	})
}

func (s *modelInstallation) Cancel(source, id string) (cancelled bool) {
	s.insist("the cancellation", func() error {
		_, err := s.api.Cancel(s.t.Context(), adminapi.Choice{Source: source, ID: id}, true)
		refused := new(adminapi.Error)
		if cancelled = err == nil; errors.As(err, &refused) && refused.Status < http.StatusInternalServerError {
			return nil // there is no such run, or several
		}
		return err
	})
	return cancelled
}

func (s *modelInstallation) Redrive() {
	s.insist("the redrive", func() error {
		_, err := s.api.Redrive(s.t.Context(), adminapi.Choice{All: true}, 0, func(adminapi.Progress) {})
		return err
	})
}

func (s *modelInstallation) Runs() (all []flowmodel.Stay) {
	var runs []adminapi.Run
	s.insist("the list of runs", func() (err error) {
		runs, err = s.api.Runs(s.t.Context(), adminapi.Choice{}, false)
		return err
	})
	for _, r := range runs {
		all = append(all, flowmodel.Stay{
			ID: r.ID, Step: r.Subscription, Reason: r.Reason + " " + r.Because, DeadLetter: r.Reason == adminapi.AsDeadLetter,
			AtTrigger: r.Reason == adminapi.ForParts && strings.HasSuffix(r.Subscription, "-all"),
		})
	}
	return all
}
