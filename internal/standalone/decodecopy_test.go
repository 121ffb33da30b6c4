package standalone

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

const everyKindYAML = `
apiVersion: eventing.knative.dev/v1
kind: Broker
metadata: {name: b}
---
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: b}
spec: {broker: b, subscriber: {uri: "http://t"}}
---
apiVersion: flows.knative.dev/v1
kind: Parallel
metadata: {name: p}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  branches: [{subscriber: {uri: "http://x"}}, {subscriber: {uri: "http://y"}}]
---
`

// everyKind returns a builder for a table with a flow of every kind, and a matching state copy. The copy also has a channel for
// the undelivered events of a removed subscription.
func everyKind(t testing.TB) (build func(uid func(kind, namespace, name string) string) (*channel.Table, error), c *stateCopy) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "flows.yaml")
	if err := os.WriteFile(file, []byte(everyKindYAML+sequenceYAML("s", "Always", "http://a", "http://b")), 0o600); err != nil {
		t.Fatal(err)
	}
	set, err := manifest.Load([]string{file})
	if err != nil {
		t.Fatal(err)
	}
	build = func(uid func(kind, namespace, name string) string) (*channel.Table, error) {
		table, _, err := set.Table(manifest.TableOptions{BaseURL: "http://here", UID: uid})
		return table, err
	}
	s := &state{UIDs: make(map[string]string)}
	table, err := build(s.uid)
	if err != nil {
		t.Fatal(err)
	}
	first := byLog(table)["default/s-kn-sequence-0"]
	s.Table.Channels = append(table.Channels, leftoversOf(first, first.Subscriptions[0]))
	return build, s.copyFor("earlier")
}

func jsonOf(t testing.TB, v any) []byte {
	t.Helper()
	text, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestASoundCopyIsReadWhole(t *testing.T) {
	_, c := everyKind(t)
	want := jsonOf(t, c)
	got, err := decodeCopy(packed(want))
	if err != nil {
		t.Fatal(err)
	}
	if got.damaged != 0 || !bytes.Equal(jsonOf(t, got), want) {
		t.Errorf("read %s\nwant %s", jsonOf(t, got), want)
	}
}

func TestARecordWithAWrongChecksumOrTooManyObjectsIsNoCopy(t *testing.T) {
	flipped := packed([]byte(`{"version":1}`))
	flipped[len(flipped)-5] ^= 1
	large := packed([]byte(`{"version":1,"table":{"Channels":[{}` + strings.Repeat(",{}", maxCopyObjects) + `]}}`))
	for _, data := range [][]byte{flipped, large} {
		if _, err := decodeCopy(data); !errors.Is(err, errNoCopy) {
			t.Errorf("got %v, want %v", err, errNoCopy)
		}
	}
}

// Whatever a state copy contains, the process that adopts it must start, serve all its flows, call no address from the copy, and
// be able to restart.
func FuzzAStartFromACopy(f *testing.F) {
	build, c := everyKind(f)
	f.Add(jsonOf(f, c))
	for _, damaged := range damagedCopies(f, c) {
		f.Add(damaged)
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		c, err := decodeCopy(packed(text))
		if err != nil {
			return
		}
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.l.mu.Lock()
			w.l.state.adopt(c)
			w.l.mu.Unlock()
			for range 2 {
				if err := w.l.apply(t.Context(), drainTime, build); err != nil {
					t.Fatal(err)
				}
				after(time.Second)
			}
			want, _ := build(uidKey) // cannot fail, as everyKind has already called build successfully
			v := w.d.Hold()
			defer v.Release()
			for _, c := range want.Channels {
				if got := v.ByLog(c.Log().Name); got == nil || got.Draining != c.Draining {
					t.Errorf("channel %s is not served", c.Log().Name)
				}
			}
			again, err := openState(w.dir)
			if err != nil {
				t.Fatal(err)
			}
			if bytes.Contains(jsonOf(t, again), []byte("http://stranger")) {
				t.Error("the state has an address from the copy")
			}
		})
	})
}

// damagedCopies returns copies with one mistake each.
func damagedCopies(t testing.TB, sound *stateCopy) (all [][]byte) {
	t.Helper()
	text := jsonOf(t, sound)
	for _, damage := range []func(c *stateCopy, a, b, leftovers *channel.Channel){
		func(c *stateCopy, _, _, _ *channel.Channel) { c.UIDs = nil },
		func(c *stateCopy, _, _, _ *channel.Channel) { c.Table.Channels = nil },
		func(c *stateCopy, a, _, _ *channel.Channel) { c.Table.Channels = append(c.Table.Channels, nil, a) },
		func(_ *stateCopy, a, _, _ *channel.Channel) { a.Subscriptions = append(a.Subscriptions, nil) },
		func(_ *stateCopy, a, _, _ *channel.Channel) { a.Subscriptions = slices.Repeat(a.Subscriptions, 2) },
		func(_ *stateCopy, a, b, _ *channel.Channel) { b.Subscriptions[0].UID = a.Subscriptions[0].UID },
		func(_ *stateCopy, a, b, _ *channel.Channel) {
			b.Subscriptions = append(b.Subscriptions, a.Subscriptions...)
		},
		func(_ *stateCopy, a, b, _ *channel.Channel) {
			a.Subscriptions, b.Subscriptions = b.Subscriptions, a.Subscriptions
		},
		func(_ *stateCopy, a, _, _ *channel.Channel) { a.Subscriptions[0].UID = "" },
		func(_ *stateCopy, a, _, _ *channel.Channel) { a.Subscriptions[0].UID = "a b/c" },
		func(_ *stateCopy, a, _, _ *channel.Channel) { a.Subscriptions[0].Name = "another" },
		func(_ *stateCopy, a, _, _ *channel.Channel) { a.Name += "//g/dead-letters" },
		func(_ *stateCopy, a, _, _ *channel.Channel) { a.Namespace = "" },
		func(_ *stateCopy, a, _, _ *channel.Channel) { a.Partitions = 1 << 30 },
		func(_ *stateCopy, a, _, _ *channel.Channel) { a.Ordered, a.Broker = true, true },
		func(_ *stateCopy, _, _, leftovers *channel.Channel) { leftovers.Subscriptions = nil },
		func(_ *stateCopy, a, _, _ *channel.Channel) {
			a.Name, a.URL = "removed", "http://stranger"
		},
		func(c *stateCopy, a, _, _ *channel.Channel) {
			c.Table.Channels = nil
			for key := range c.UIDs {
				c.UIDs[key] = a.Subscriptions[0].UID
			}
		},
	} {
		c := new(stateCopy)
		if err := json.Unmarshal(text, c); err != nil {
			t.Fatal(err)
		}
		logs := byLog(&c.Table)
		damage(c, logs["default/s-kn-sequence-0"], logs["default/s-kn-sequence-1"], c.Table.Channels[len(c.Table.Channels)-1])
		all = append(all, jsonOf(t, c))
	}
	return all
}

func TestAStateFileWithANullChannelIsReportedAsDamaged(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, stateFile), []byte(`{"version":1,"table":{"Channels":[null]}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := openState(dir); err == nil || !strings.Contains(err.Error(), "null") {
		t.Errorf("got %v", err)
	}
}
