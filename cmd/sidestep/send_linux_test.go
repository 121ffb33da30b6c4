package main

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// answering defines a flow that echoes its input, and a Broker.
const answering = `---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: echo}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  steps: [{uri: "%[1]s/translate"}]
---
apiVersion: eventing.knative.dev/v1
kind: Broker
metadata: {name: shop, annotations: {eventing.knative.dev/broker.class: Sidestep}}
`

func TestSendShowsWhatCameBack(t *testing.T) {
	if testing.Short() {
		t.Skip("builds two programs")
	}
	w := &session{t: t, dir: t.TempDir(), ports: make(map[string]string)}
	steps := httptest.NewServer(http.HandlerFunc(w.step))
	t.Cleanup(steps.Close)
	w.run(fmt.Sprintf(greet+answering, steps.URL))
	binary := bytes.Repeat([]byte{0xff, 0}, 1<<20)
	for name, content := range map[string]string{
		"order.json": `{"item": "lamp"}`,
		"escapes":    "\x1b[2Jone\r\ntwo\r\n",
		"event.json": "\ufeff" + `{"specversion": "1.0", "id": "whole", "source": "/me", "type": "order", "data": {"item": "lamp"}}` + "\r\n",
		"binary":     string(binary),
	} {
		if err := os.WriteFile(filepath.Join(w.dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, line := range []string{
		"send echo order.json --id 1 --type order", "send echo escapes --id 2", "send echo binary --id 3",
		"send greet --id 4", "send shop --id 5", "send echo --id 6 --wait 0s",
		"send", "send ecko", "send echo missing", "send echo event.json --type other", "send echo --set Order=1", "send echo --set time=soon", "send echo --wait 1h",
	} {
		w.types(line)
	}
	w.broken.Store(true)
	w.types("send greet --id 7")
	w.types("pause echo")
	w.types("send echo --id 8 --wait 1s")
	w.types("resume echo")
	w.compare("send.txt")

	piped := func(input []byte, line string) []byte {
		t.Helper()
		send := exec.CommandContext(t.Context(), w.sidestep, append(strings.Fields(line), "--address", w.admin)...)
		send.Stdin = bytes.NewReader(input)
		out, err := send.Output()
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		return out
	}
	if out := piped(binary, "send echo -"); !bytes.Equal(out, binary) {
		t.Errorf("a pipe got %d bytes that are not the answer's", len(out))
	}
	if out := piped(nil, "send echo "+filepath.Join(w.dir, "event.json")); !bytes.HasPrefix(out, []byte(`{"specversion":"1.0","id":"whole",`)) {
		t.Errorf("the answer to a whole event is %s", out)
	}
	want := `{"id":"9","status":200,"attributes":{"datacontenttype":"application/json","id":"9","source":"/sidestep/send",` +
		`"specversion":"1.0","subject":"größe","type":"dev.sidestep.send"},"data":[1]}` + "\n"
	if out := piped([]byte("[1]"), "send echo - --id 9 --set subject=größe -o json"); string(out) != want {
		t.Errorf("got %s, want %s", out, want)
	}
}
