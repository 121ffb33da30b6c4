package main

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/command"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// filesBeneath returns the contents of all files under a folder, keyed by path.
func filesBeneath(t *testing.T, folder string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := filepath.WalkDir(folder, func(path string, _ fs.DirEntry, _ error) error {
		if text, err := os.ReadFile(path); err == nil {
			files[path] = string(text)
		}
		return nil
	})
	if err != nil || len(files) == 0 {
		t.Fatalf("%s has no files: %v", folder, err)
	}
	return files
}

// placesWith searches the texts in places for a secret, including its lowercase and base64 forms. It returns each match with context.
func placesWith(secret string, places map[string]string) (found []string) {
	forms := []string{secret, strings.ToLower(secret)}
	for skip := range 3 {
		forms = append(forms, base64.StdEncoding.EncodeToString([]byte(secret[skip:len(secret)-(len(secret)-skip)%3])))
	}
	for place, text := range places {
		for _, form := range forms {
			if at := strings.Index(text, form); at >= 0 {
				found = append(found, fmt.Sprintf("\n%s: %.120q", place, text[max(0, at-80):]))
				break
			}
		}
	}
	return found
}

// commandOutput runs a sidestep command, and returns its output and whether it succeeded.
func (i *installation) commandOutput(t *testing.T, line string) (string, bool) {
	var out, notes strings.Builder
	status := command.Run(t.Context(), command.Program{Args: append(strings.Fields(line), "--address", i.admin), Stdout: &out, Stderr: &notes})
	return out.String() + notes.String(), status == 0
}

// everythingShown collects the output of all read-only routes and commands, both in general and for the given runs.
func (i *installation) everythingShown(t *testing.T, ids []string) map[string]string {
	t.Helper()
	routes := []string{
		"/", "/metrics", "/readyz", "/debug/dead-letters", adminapi.FlowsPath, adminapi.WorkflowsPath, adminapi.ObjectsPath, adminapi.EventsPath,
		adminapi.ActivityPath, adminapi.AttemptsPath, adminapi.HoursPath, adminapi.JoinsPath, adminapi.RemovedPath, adminapi.ShadowsPath,
		adminapi.ReachPath, adminapi.SummariesPath, adminapi.CountsPath, adminapi.RunsPath, adminapi.DeadLettersPath, adminapi.DeliveredPath + "?flow=steps",
	}
	var commands []string
	for _, line := range []string{"flows", "flows steps", "runs", "runs --status all", "dead list", "joins list", "removed", "shadow"} {
		commands = append(commands, line, line+" -o json")
	}
	for _, id := range ids {
		for _, route := range []string{adminapi.RecordedPath, adminapi.WhyPath, adminapi.RunsPath, adminapi.DeadLettersPath} {
			routes = append(routes, route+"?data=true&id="+id)
		}
		routes = append(routes, adminapi.EventsPath+"?id="+id)
		commands = append(commands, "why --data "+id, "why --data -o json "+id)
	}
	shown := map[string]string{}
	for _, route := range routes {
		status, text := ask(http.MethodGet, "http://"+i.admin+route, nil)
		if shown[route] = text; status != http.StatusOK {
			t.Errorf("%s: %d %s", route, status, text)
		}
	}
	for _, line := range commands {
		text, succeeded := i.commandOutput(t, line)
		if shown[line] = text; !succeeded {
			t.Errorf("%s: %s", line, text)
		}
	}
	for _, id := range ids {
		for _, line := range []string{"dead show " + id, "capture -o - " + id, "events " + id} { // ignore failures: not every run has a dead letter or data
			shown[line], _ = i.commandOutput(t, line)
		}
	}
	return shown
}

func TestSecrets_AreInNoFileLogRouteOrCommand(t *testing.T) {
	t.Parallel()
	const (
		granted  = "Hush4711Granted" // from a Secret; must not appear anywhere
		computed = "Hush4711InPath"  // in a computed URL; allowed only in the backend, for crash recovery
		written  = "Hush4711Written" // in a URL in a YAML file; allowed only in the backend and in stored copies of that file
		posted   = "739104824711"    // a password in a run's input; allowed wherever event data appears, but not in a captured test
	)
	var mu sync.Mutex
	var link, sent string
	outside := map[string]string{}
	s := startPlainServer(t, func(w http.ResponseWriter, r *http.Request, _ int) bool {
		mu.Lock()
		defer mu.Unlock()
		way, _, _ := strings.Cut(r.URL.Path[1:], "/")
		if body, _ := io.ReadAll(r.Body); way == "sink" || way == "traces" {
			outside[way] += fmt.Sprint(r.Header, string(body))
			return true
		}
		sent += fmt.Sprint(r.URL, r.Header)
		echo := fmt.Sprint(r.Header["Authorization"], r.Header["X-Key"], r.URL.Query()["key"], r.Header["Sidestep-Answer-Link"])
		w.Header().Set("Content-Type", `application/json; seen="`+echo+`"`)
		w.Header().Set("Seen-"+r.Header.Get("X-Key"), echo)
		switch way {
		case "links":
			link = path.Base(r.Header.Get("Sidestep-Answer-Link"))
			fallthrough
		case "keeps":
			echo = "" // do not echo the secrets here, because the dispatcher does not mask these bodies
		case "echoes":
			echo = r.URL.String()
			maps.Copy(w.Header(), http.Header{"Ce-Specversion": {"1.0"}, "Ce-Id": {"echo"}, "Ce-Source": {"/s"}, "Ce-Type": {"t"}, "Ce-Seen": {echo}})
		case "lacks":
			echo = r.URL.String()
			fallthrough
		case "fails":
			w.WriteHeader(http.StatusBadRequest)
		case "moves":
			w.WriteHeader(http.StatusFound)
		case "garbles":
			conn, _, _ := http.NewResponseController(w).Hijack()
			fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n%s\r\n", echo)
			conn.Close()
			return true
		}
		fmt.Fprintf(w, `{"echo": %q, "access_token": %q}`, echo, map[string]string{"issues": granted + "Token"}[way])
		return true
	})
	uri := func(way string) string {
		return `'${ "` + s.url() + way + `/" + ("` + computed[:5] + `" + "` + computed[5:] + `" | . + "?code=" + .) }'`
	}
	call := func(uri, login string) string {
		return "call: http, with: {method: get, endpoint: {uri: " + uri + ", authentication: {" + login + "}}, output: response, " +
			"headers: {x-key: '${ $secrets.shop.key }'}, query: {key: '${ $secrets.shop.key }'}}, output: {as: 'del(.request.uri)'}"
	}
	oauth := func(way string) string {
		return "oauth2: {authority: '" + s.url() + way + "/" + written + "', grant: client_credentials, client: {id: shop, secret: '${ $secrets.shop.key }'}}"
	}
	const bearer = "bearer: {use: shop}"
	tasks := map[string]string{
		"bearer": call(uri("ok"), bearer), "basic": call(uri("ok"), "basic: {use: shop}"),
		"oauth": call(uri("ok"), oauth("issues")), "no-token": call(uri("ok"), oauth("fails")),
		"fails": call(uri("fails"), bearer), "garbles": call(uri("garbles"), bearer),
		"hook": call(`'${ "`+s.url()+`fails/" + $secrets.shop.key }'`, bearer), "env": call("'${ $env.HOOK }'", bearer),
		"keeps":  "metadata: {sidestep.dev/keep: reference}, " + call(uri("keeps"), bearer),
		"links":  "metadata: {sidestep.dev/answers-within: PT1H}, " + call(uri("links"), bearer),
		"moves":  "call: openapi, with: {document: {endpoint: " + uri("moves") + "}, operationId: pay}",
		"lacks":  "call: http, with: {method: get, endpoint: '" + s.url() + "lacks/" + written + "'}",
		"posted": "set: {copy: '${ .login.password.new }'}",
	}
	hook := func(way string) string { return "'" + s.url() + way + "/" + written + "?code=" + written + "'" }
	yaml := `{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: steps}, spec: {steps: [uri: ` + hook("lacks") + `],
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {retain: 1h, history: {data: true}}}}}` + "\n"
	yaml += `---
{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: sunk}, spec: {steps: [{uri: ` + hook("lacks") + `,
  delivery: {deadLetterSink: {ref: {apiVersion: flows.knative.dev/v1, kind: Sequence, name: steps}}}}]}}
---
{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: echoes}, spec: {steps: [uri: ` + hook("echoes") + `, uri: '` + s.url() + `'],
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {history: {data: true}}}}}` + "\n"
	for name, task := range tasks {
		yaml += workflowYAML(name, "sidestep.dev/channel: {history: {data: true}}, sidestep.dev/allow-hosts: ['"+s.address+"'], "+
			"sidestep.dev/lifecycle: {uri: "+hook("sink")+"}, sidestep.dev/env: {HOOK: "+hook("ok")+"}", "use: {secrets: [shop]}\ndo: [a: {"+task+"}]")
	}
	i, folder := install(t, yaml, ""), t.TempDir()
	grantSecret(t, folder, "default/shop", map[string]string{"token": granted + "A", "key": granted + "B", "username": "ann", "password": granted + "C"})
	i.args = []string{"--secrets", folder, "--log-level", "debug", "--show-payloads"}
	i.env = []string{"OTEL_EXPORTER_OTLP_ENDPOINT=" + s.url() + "traces", "OTEL_TRACES_SAMPLER=always_on"}
	i.start(t)
	ids, answers := []string{"steps", "echoes"}, ""
	ask(http.MethodPost, "http://"+i.listen+"/default/sunk-kn-sequence-0", nil, "Ce-Specversion", "1.0", "Ce-Id", "steps", "Ce-Source", "/s", "Ce-Type", "t")
	ask(http.MethodPost, "http://"+i.listen+"/default/echoes-kn-sequence-0", nil, "Ce-Specversion", "1.0", "Ce-Id", "echoes", "Ce-Source", "/s", "Ce-Type", "t")
	for name := range tasks {
		i.startRun(t, name, name, `{"login": {"password": {"new": `+posted+`}}}`)
		ids, answers = append(ids, name), answers+i.outputOf(name)
	}
	for _, id := range ids {
		i.recordedData(t, id)
	}
	i.awaitDeadLetters(t, 7)
	await.For(t, "the lifecycle events", func() bool { return len(s.keysOf("/sink/"+written)) >= 2*len(tasks) })
	shown := i.everythingShown(t, ids)
	i.terminate(t)
	mu.Lock()
	defer mu.Unlock()
	maps.Copy(shown, outside)
	shown["log"], shown["answers"] = i.stderr.tail(math.MaxInt), answers
	for _, secret := range []string{granted + "A", granted + "B", granted + "Token", computed, written} {
		if !strings.Contains(sent, secret) {
			t.Errorf("no server has got %s", secret)
		}
	}
	captured := shown["capture -o - posted"]
	if link == "" || !strings.Contains(shown["traces"], "/fails/") || !strings.Contains(captured, "copy:") {
		t.Fatalf("want a link, traces of calls and a test; got %q, %d bytes and\n%s", link, len(shown["traces"]), captured)
	}
	// Exempt a loopback step's URL path in these outputs, which show the path on purpose because a replay needs it.
	for _, place := range []string{adminapi.ObjectsPath, "capture -o - steps", "capture -o - echoes"} {
		shown[place] = strings.ReplaceAll(shown[place], "/"+written+"?xxxxx", "")
	}
	all, recorded := filesBeneath(t, i.data), filesBeneath(t, filepath.Join(i.data, "history"))
	for secret, places := range map[string][]map[string]string{
		granted: {shown, all}, base64.StdEncoding.EncodeToString([]byte("ann:" + granted + "C")): {shown, all},
		link: {shown, all}, computed: {shown, recorded}, written: {shown},
		posted: {{"capture": captured, "log": shown["log"], "traces": shown["traces"]}},
	} {
		for _, some := range places {
			if found := placesWith(secret, some); found != nil {
				t.Errorf("%s is in %s", secret, found)
			}
		}
	}
}

func TestForget_ErasesOrNamesWhatIsLeft(t *testing.T) {
	t.Parallel()
	s := startPlainServer(t, func(w http.ResponseWriter, r *http.Request, _ int) bool {
		if status := map[string]int{"/down": http.StatusServiceUnavailable, "/no": http.StatusBadRequest}[r.URL.Path]; status != 0 {
			w.WriteHeader(status)
		}
		return false
	})
	const keep, sign = "sidestep.dev/keep: reference", "sign: {set: '${ . }', export: {as: '{url: signed_url}'}}, "
	inner := "inner: {run: {workflow: {namespace: default, name: inner, version: 1.0.0, input: '${ . }'}}}"
	i := install(t, workflowYAML("inner", "sidestep.dev/channel: {history: {keep: 0s}}", "do: [a: {wait: PT1.5S}]")+
		workflowYAML("outer", "", "do: ["+inner+"]")+
		workflowYAML("told", "sidestep.dev/lifecycle: {uri: '"+s.url()+"down'}", "do: [a: {set: .}]")+
		workflowYAML("signed", keep, "do: ["+sign+"a: {wait: PT1.5S}, b: {metadata: {"+keep+"}, "+s.post("copy", ".")+"}, c: {set: $context.url}]")+
		workflowYAML("output", keep, "do: [a: {set: .}]")+
		workflowYAML("shared", keep, "do: ["+sign+inner+"]")+
		workflowYAML("dead", keep, "do: [a: {"+s.post("copy", ".")+", output: {as: $input}}, "+sign+"b: {"+s.post("no", "1")+"}]"), "")
	i.start(t)
	cases := []struct {
		id, says string
		stays    bool // the data remains in the payload store
	}{
		{"outer", "1 run and 2 kept answers", false},
		{"told", "lifecycle events with its output: those of default/told", false},
		{"signed", "1 run, 2 files and 1 kept answer", false},
		{"output", "1 run, 1 file and 1 kept answer", false},
		{"shared", "signed URLs, which may serve these files until", true},
		{"dead", "up to 1 of its files in dead", true},
	}
	for _, c := range cases {
		ask(http.MethodPost, "http://"+i.listen+"/default/"+c.id, []byte(`{"name": "Annabel-`+c.id+`"}`),
			"Sidestep-Token", tokenOf(c.id), "Idempotency-Key", c.id, "Content-Type", "application/json")
	}
	var url string
	_ = json.Unmarshal([]byte(i.outputOf("signed")), &url)
	if status, text := ask(http.MethodGet, url, nil); status != http.StatusOK {
		t.Fatalf("the signed URL %s says %d %s", i.outputOf("signed"), status, text)
	}
	for _, c := range cases {
		i.recordedData(t, c.id)
		await.For(t, "the records of "+c.id+" to be settled", func() bool {
			stored, err := (&adminapi.Client{URL: "http://" + i.admin}).Runs(t.Context(), adminapi.Choice{ID: c.id}, false)
			return err == nil && (len(stored) == 0 || c.id == "dead")
		})
		inPayloads := func() []string { return placesWith("Annabel-"+c.id, filesBeneath(t, filepath.Join(i.data, "claims"))) }
		if inPayloads() == nil {
			t.Errorf("%s has nothing to erase", c.id)
		}
		said, _ := i.commandOutput(t, "forget --yes "+c.id)
		said = strings.Join(strings.Fields(said), " ")
		if left := inPayloads(); !strings.Contains(said, c.says) || (left != nil) != c.stays || strings.Contains(said, "lifecycle") != (c.id == "told") {
			t.Errorf("%s\nwant %q; the payload store has %s", said, c.says, left)
		}
	}
	if status, text := ask(http.MethodGet, url, nil); status != http.StatusNotFound {
		t.Errorf("the signed URL of an erased run says %d %s", status, text)
	}
}
