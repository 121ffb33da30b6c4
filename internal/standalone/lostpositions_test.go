package standalone

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestAStartWithAKeyAndAnEmptyFolderFindsTheEventsOfAShortenedSequence(t *testing.T) {
	t.Parallel()
	nats, s := natsYAML(startServer(t, server.Options{})), newSite(t)
	key := func(c *Config) { c.Key = filepath.Join(s.dir, "key") }
	c := s.step("c")
	s.write("flow.yaml", sequenceYAML("f", "Always", s.step("a"), s.step("b"), c)+nats)
	first := s.start(key)
	api := &adminapi.Client{URL: first.admin, HTTP: client}
	if _, err := api.Pause(t.Context(), adminapi.Choice{Subscription: "default/f-kn-sequence-2"}); err != nil {
		t.Fatal(err)
	}
	first.accept("/default/f-kn-sequence-0", "1")
	awaitWhy(t, api, "is paused")
	first.stop()
	if err := first.end(); err != nil {
		t.Fatal(err)
	}

	s.write("flow.yaml", sequenceYAML("f", "Always", c)+nats)
	api.URL = s.elsewhere().start(key).admin
	s.wantDelivered("c", "1")
	await.For(t, "the lost positions to be deleted", func() bool {
		steps, _ := api.Flows(t.Context(), adminapi.Choice{})
		return len(steps) == 1
	})
}

func TestRelease_DrainsThePositionsOfTheAbandonedVersion(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ path, paused, abandoned string }{
		"a step":                   {orders, "sequence-2", "x a"},
		"a last branch":            {"/default/order-kn-parallel", "parallel-filter-1", "a x"},
		"a first branch":           {"/default/order-kn-parallel", "parallel-filter-1", "x a"},
		"a branch past its filter": {"/default/order-kn-parallel", "parallel-1", "a x"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFleet(t)
			config, end, urlsOf := f.newNATS(), f.step("end"), strings.NewReplacer("a", f.step("a"), "x", f.step("x"))
			files := func(steps string) string {
				urls := strings.Fields(urlsOf.Replace(steps))
				if tt.path == orders {
					return config + sequenceYAML("order", "Never", append(urls, end)...)
				}
				return config + "apiVersion: flows.knative.dev/v1\nkind: Parallel\nmetadata: {name: order}\nspec:\n" +
					"  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {join: {within: 1h}}}\n" +
					"  reply: {uri: '" + end + "'}\n  branches:\n    - subscriber:\n        uri: " + strings.Join(urls, "\n    - subscriber:\n        uri: ") + "\n"
			}
			first := f.add(files("a"))
			late := f.add(files("a"))
			late.act(adminapi.PausePath, tt.path)
			first.editAll(1, files(tt.abandoned))
			api := &adminapi.Client{URL: first.admin, HTTP: client}
			if _, err := api.Pause(t.Context(), adminapi.Choice{Subscription: "default/order-kn-" + tt.paused}); err != nil {
				t.Fatal(err)
			}
			first.accept(tt.path, "1")
			await.For(t, "the event at the paused position", func() bool {
				_, text := first.get(adminapi.RunsPath + "?id=1")
				return strings.Contains(text, "order-kn-"+tt.paused)
			})
			if first.stop(); first.end() != nil {
				t.Fatal("it did not stop in order")
			}
			late.act(adminapi.ResumePath, tt.path)
			late.act(adminapi.ReleasePath, tt.path)
			await.For(t, "the end of the flow", func() error {
				if len(f.got("end")) > 0 && len(f.got("a")) > 0 {
					return nil
				}
				_, runs := late.get(adminapi.RunsPath)
				return fmt.Errorf("a has got %v, the end %v, and the runs are %s", f.got("a"), f.got("end"), runs)
			})
		})
	}
}
