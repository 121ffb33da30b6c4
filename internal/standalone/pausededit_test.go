package standalone

import (
	"slices"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// flowYAML returns a Sequence or Parallel named "f", with a step for each letter in steps.
func flowYAML(urls map[rune]string, kind, steps string) string {
	text := "apiVersion: flows.knative.dev/v1\nkind: " + kind + "\nmetadata: {name: f}\nspec:\n" +
		"  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}\n"
	text += map[string]string{"Sequence": "  steps:\n", "Parallel": "  branches:\n"}[kind]
	for _, step := range steps {
		to := "{uri: " + urls[step] + "}"
		if kind == "Parallel" {
			to = "{subscriber: " + to + "}"
		}
		text += "    - " + to + "\n"
	}
	return text
}

func TestAPauseFollowsItsStepThroughAnEdit(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, kind, edited string
		pause              string // index of the step to pause among a, b and c; "" pauses the whole flow
		paused             string // indexes of the steps that are paused after the edit
		gets               string // the step that finally receives the event
	}{
		{"moved", "Sequence", "bc", "1", "0", "b"},
		{"moved from a lost position", "Sequence", "bc", "2", "1", "c"},
		{"new address", "Sequence", "axc", "1", "1", "x"},
		{"unclear", "Sequence", "axyc", "1", "12", "c"},
		{"removed", "Sequence", "ac", "1", "", "c"},
		{"whole flow", "Sequence", "xabc", "", "0123", "c"},
		{"branch moved", "Parallel", "bc", "2", "1", "c"},
		{"branch removed", "Parallel", "ac", "1", "", "c"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			s, urls := newSite(t), make(map[rune]string)
			for _, step := range "abcxy" {
				urls[step] = s.step(string(step))
			}
			s.write("flow.yaml", flowYAML(urls, tt.kind, "abc"))
			r := s.start()
			api, flow := &adminapi.Client{URL: r.admin, HTTP: client}, adminapi.Choice{Flow: "f"}
			prefix, choice := "default/f-kn-"+strings.ToLower(tt.kind), flow
			if tt.pause != "" {
				choice.Subscription = prefix + "-" + tt.pause
			}
			if _, err := api.Pause(t.Context(), choice); err != nil {
				t.Fatal(err)
			}
			r.accept("/"+prefix+map[string]string{"Sequence": "-0"}[tt.kind], "1")
			await.For(t, "the event to wait", func() bool {
				steps, _ := api.Flows(t.Context(), flow)
				return slices.ContainsFunc(steps, func(s adminapi.Step) bool { return s.Paused && s.Lag == 1 })
			})

			s.write("flow.yaml", flowYAML(urls, tt.kind, tt.edited))
			r.applied(1)
			steps, err := api.Flows(t.Context(), flow)
			paused := ""
			for _, step := range steps {
				if step.Paused {
					paused += strings.TrimPrefix(step.Subscription, prefix+"-")
				}
			}
			if err != nil || paused != tt.paused {
				t.Fatalf("the steps %q are paused, want %q: %v", paused, tt.paused, err)
			}
			if tt.paused != "" {
				await.For(t, "the event to wait for a paused step", func() bool {
					runs, _ := api.Runs(t.Context(), flow, false)
					return len(runs) == 1 && runs[0].Reason == adminapi.ForResume
				})
				if got := s.got(tt.gets); len(got) > 0 {
					t.Errorf("%s got %v during the pause", tt.gets, got)
				}
			}
			for _, n := range tt.paused {
				if _, err := api.Resume(t.Context(), adminapi.Choice{Subscription: prefix + "-" + string(n)}); err != nil {
					t.Fatal(err)
				}
			}
			s.wantDelivered(tt.gets, "1")
		})
	}
}

func TestDeliveringTheEventsOfARemovedFlowEndsItsPause(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.write("config.yaml", configDataYAML("  dispatch: |\n    drainOnDelete: 100ms\n"))
	s.write("flow.yaml", sequenceYAML("f", "Always", s.step("a"), s.step("b")))
	r := s.start()
	api := &adminapi.Client{URL: r.admin, HTTP: client}
	if _, err := api.Pause(t.Context(), adminapi.Choice{Flow: "f"}); err != nil {
		t.Fatal(err)
	}
	r.accept("/default/f-kn-sequence-0", "1")
	s.write("flow.yaml", channelYAML)
	await.For(t, "the event to be held", func() bool {
		removed, _ := api.Removed(t.Context())
		return len(removed) == 1
	})
	if got := s.got("a"); len(got) > 0 {
		t.Errorf("the removal has ended the pause: a got %v", got)
	}
	if err := api.Decide(t.Context(), "default/f", true); err != nil {
		t.Fatal(err)
	}
	s.wantDelivered("b", "1")
}
