package main

import (
	"compress/gzip"
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestCallsMeetCompressionRefusalsAndMovedDocuments(t *testing.T) {
	t.Parallel()
	serve := func(w http.ResponseWriter, r *http.Request, _ int) bool {
		if to := r.FormValue("to"); to != "" || r.URL.Path == "/circle" {
			w.Header().Set("Location", to+"?")
			w.WriteHeader(http.StatusFound)
			return true
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Content-Encoding", "gzip")
		w.Header().Set("Request-Id", "7")
		z := gzip.NewWriter(w)
		defer z.Close()
		switch r.URL.Path {
		case "/v2/api":
			fmt.Fprintf(z, `{"servers": [{"url": "login-%t"}], "paths": {"/it": {"get": {"operationId": "it"}}}}`, r.Header.Get("Authorization") != "")
		case "/declines":
			w.WriteHeader(http.StatusPaymentRequired)
			fmt.Fprintf(z, `{"more": %q, "why": "card%s"}`, strings.Repeat("x", 5000), r.Header.Get("Authorization"))
		case "/huge":
			fmt.Fprint(z, strings.Repeat(" ", 5<<20))
		default:
			fmt.Fprintf(z, "%q", r.URL.Path)
		}
		return true
	}
	s, listed, stranger := startPlainServer(t, serve), startPlainServer(t, serve), startPlainServer(t, serve)
	endpoint := func(path, login string) string {
		return "endpoint: {uri: '" + s.url() + path + "', authentication: {bearer: {" + login + "}}}"
	}
	operation := func(path string) string {
		return "call: openapi, with: {operationId: it, document: {" + endpoint(path, "token: hush") + "}}"
	}
	get := func(path, login string) string {
		return "call: http, with: {method: get, " + endpoint(path, login) + "}"
	}
	caught := func(task, output string) string {
		return "try: [b: {" + task + "}], catch: {do: [c: {set: '$error | " + output + "'}]}"
	}
	const reason = `[(.detail | fromjson.why), .headers["request-id"]]`
	cases := map[string][2]string{
		"huge":       {get("huge", "token: hush"), "Limit exceeded: the answer is larger than 4 MiB"},
		"server":     {caught(get("declines", "token: hush"), reason), `["card***","7"]`},
		"step":       {caught("call: event, with: {target: t, event: {type: t}}", reason), `["card","7"]`},
		"no-secret":  {caught(get("ok", "use: shop"), "[.type, .status]"), `/authorization",403]`},
		"moved":      {operation("api?to=/v2/api"), `"/v2/login-true/it"`},
		"moved-away": {operation("api?to=" + listed.url() + "v2/api"), `"/v2/login-false/it"`},
		"unlisted":   {operation("api?to=" + stranger.url() + "v2/api"), "redirect 302, to " + stranger.address},
		"circle":     {operation("circle"), "no more than 5 are followed"},
	}
	metadata := "sidestep.dev/allow-hosts: ['" + listed.address + "'], sidestep.dev/targets: {t: {uri: '" + s.url() + "declines'}}"
	var yaml string
	for name, c := range cases {
		yaml += workflowYAML(name, metadata, "use: {secrets: [shop]}\ndo: [a: {"+c[0]+"}]")
	}
	i := install(t, yaml, "")
	i.start(t)
	for name, c := range cases {
		if i.startRun(t, name, name, ""); !strings.Contains(i.outputOf(name), c[1]) {
			t.Errorf("%s: got %.300s, want %s", name, i.outputOf(name), c[1])
		}
	}
	if stranger.keysOf("/v2/api") != nil {
		t.Error("a host that is in no list was called")
	}
}
