package main

import (
	"strings"
	"testing"
)

func TestDocumentedMoveOfFilesCanBeLoaded(t *testing.T) {
	if testing.Short() {
		t.Skip("builds the programs")
	}
	programs, err := build()
	if err != nil {
		t.Fatal(err)
	}
	r := newReader(t, programs+":/usr/bin:/bin")
	// Saved on Windows, with a date that must stay text.
	r.save("orders.yaml", "\ufeff"+strings.ReplaceAll(`apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: orders, labels: {since: 2026-01-02}}
spec:
  channelTemplate: {apiVersion: messaging.knative.dev/v1, kind: InMemoryChannel}
  steps: [uri: "http://127.0.0.1:9101", uri: "http://127.0.0.1:9102"]
`, "\n", "\r\n"))
	r.follow("docs/start/moving.md#From files, for Git")
	r.run("cat moved.yaml", "kind: SidestepChannel\nretry: 60\n"+`since: "2026-01-02"`)
	r.run("sidestep check -f moved.yaml", "")
	r.run("sidestep adopt orders -f moved.yaml | cmp - moved.yaml", "")
}
