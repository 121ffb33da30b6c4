package main

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func grantSecret(t *testing.T, folder, name string, keys map[string]string) {
	t.Helper()
	at := filepath.Join(folder, name)
	if err := os.MkdirAll(at, 0o700); err != nil {
		t.Fatal(err)
	}
	for key, value := range keys {
		if err := os.WriteFile(filepath.Join(at, key), []byte(value+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func (i *installation) awaitDeadLetters(t *testing.T, n int) (dead []adminapi.DeadLetter) {
	t.Helper()
	api := adminapi.Client{URL: "http://" + i.admin}
	await.For(t, fmt.Sprint(n, " dead letters"), func() bool {
		dead, _ = api.DeadLetters(t.Context(), adminapi.Choice{All: true}, true)
		return len(dead) == n
	})
	return dead
}

func TestSecretsReachServersAndNothingElse(t *testing.T) {
	t.Parallel()
	const secret = "hush-4711" // the prefix of every secret and token
	var issued, revoked atomic.Int32
	idp := startPlainServer(t, func(w http.ResponseWriter, r *http.Request, nth int) bool {
		switch id, password, _ := r.BasicAuth(); {
		case strings.HasSuffix(r.URL.Path, "openid-configuration"):
			fmt.Fprintf(w, `{"token_endpoint": "http://%s/token"}`, r.Host)
		case id != "shop" || password != secret+"c":
			w.WriteHeader(http.StatusUnauthorized)
			fmt.Fprintf(w, `{"error": "invalid_client", "error_description": %q}`, password)
		case r.URL.Path == "/token" && nth == 1:
			w.WriteHeader(http.StatusServiceUnavailable)
		case r.URL.Path == "/token":
			fmt.Fprintf(w, `{"access_token": "%s-%d", "expires_in": 3600}`, secret, issued.Add(1))
		default:
			fmt.Fprintf(w, `{"access_token": "%s-0", "expires_in": 0}`, secret)
		}
		return true
	})
	s := startPlainServer(t, func(w http.ResponseWriter, r *http.Request, _ int) bool {
		login := r.Header.Get("Authorization")
		switch r.URL.Path {
		case "/echo":
			w.Header().Set("Seen", login)
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"right": %t, "url": %q}`, login == "Bearer "+secret+"a" && r.FormValue("key") == secret+"b", r.RequestURI)
		case "/fails": // the secret straddles the point where the error text is truncated
			http.Error(w, login+strings.Repeat(".", 990)+login, http.StatusInternalServerError)
		case "/hooks/" + secret + "b":
			http.Error(w, "no hook at "+r.URL.Path, http.StatusNotFound)
		case "/garbles":
			conn, _, _ := http.NewResponseController(w).Hijack()
			fmt.Fprintf(conn, "%s\r\n\r\n", login)
			conn.Close()
		case "/token":
			if login == fmt.Sprint("Bearer ", secret, "-", revoked.Load()) {
				w.WriteHeader(http.StatusUnauthorized)
			}
			fmt.Fprint(w, login)
		default:
			return false
		}
		return true
	})
	get := func(path, login, more string) string {
		return "call: http, with: {method: get, endpoint: {uri: '" + s.url() + path + "', authentication: {" + login + "}}" + more + "}"
	}
	hook := func(endpoint string) string {
		return "a: {wait: PT1.1S}, b: {call: http, with: {method: post, endpoint: '${ " + endpoint + " }'}}"
	}
	const bearer = "bearer: {use: myShop}"
	allowed := "sidestep.dev/allow-hosts: ['" + strings.Trim(strings.TrimPrefix(idp.url(), "http:"), "/") + "']"
	client := func(password string) string {
		return "oauth2: {authority: '" + idp.url() + "', grant: client_credentials, client: {id: shop, authentication: client_secret_basic, secret: '${ " + password + " }'}}"
	}
	i, folder := install(t, "", ""), t.TempDir()
	_, adminPort, _ := strings.Cut(i.admin, ":")
	cases := []struct{ name, metadata, tasks, want string }{
		{
			"echo", "", "a: {" + get("echo", bearer, ", query: {key: '${ $secrets.myShop.key }'}, output: response") + "}, b: {wait: PT1.1S}, " +
				"c: {set: '[.content, .headers.seen, .request.headers]'}", `[{"right":true,"url":"/echo?key=***"},"***",{}]`,
		},
		{"fails", "", "a: {" + s.post("first", "1") + "}, b: {" + get("fails", bearer, "") + "}", "502 Answered 500: ***..."},
		{"path", "", hook(`"` + s.url() + `hooks/" + $secrets.myShop.key`), "502 Answered 404: no hook at /hooks/***"},
		{"url", "sidestep.dev/allow-hosts: ['" + s.address + "']", hook("$secrets.hook.url"), "502 Answered 404: no hook at /***"},
		{"unlisted-url", "", hook("$secrets.hook.url"), "502 Not configured: the host " + s.address + " is not allowed"},
		{"garbles", "", "a: {" + get("garbles", bearer, "") + "}", "502 No answer"},
		{"foreign", "", "a: {" + get("echo", "bearer: {use: foreign}", "") + "}", "502 Not configured: the secret foreign is not granted: make the folder default/foreign in"},
		{"oidc", allowed, "a: {metadata: {sidestep.dev/parallel: 8}, for: {in: '[range(16)]'}, do: [b: {" + get("token", "oidc: {use: idp}", "") + "}], output: {as: unique}}", `["Bearer ***"]`},
		{"unlisted", "", "a: {" + get("token", "oidc: {use: idp}", "") + "}", "502 Not configured: the host 127.0.0.1:"},
		{"brief", "", "a: {for: {in: [1, 2]}, do: [b: {" + get("ok", client(`$secrets.idp["client.secret"]`), "") + "}]}", "null"},
		{"wrong", "", "a: {" + get("ok", client("$secrets.myShop.key"), "") + "}", "502 No token: " + strings.TrimPrefix(idp.url(), "http://") + "oauth2/token has answered 401 invalid_client ***"},
		{"admin", "", "a: {call: http, with: {method: get, endpoint: 'http://localhost:" + adminPort + "/healthz'}}", "502 Not configured: workflows may not call localhost:"},
	}
	var yaml string
	for _, c := range cases {
		yaml += workflowYAML(c.name, "sidestep.dev/channel: {history: {data: true}}, "+c.metadata, "use: {secrets: [myShop, idp, hook, foreign]}\ndo: ["+c.tasks+"]")
	}
	grantSecret(t, folder, "default/myshop", map[string]string{"token": secret + "a", "key": secret + "b"})
	grantSecret(t, folder, "default/hook", map[string]string{"url": s.url() + "hooks/" + secret + "b"})
	grantSecret(t, folder, "other/foreign", map[string]string{"token": secret + "a"})
	grantSecret(t, folder, "default/idp", map[string]string{
		"authority": idp.url(), "client.id": "shop", "client.secret": secret + "c", "client.authentication": "client_secret_basic",
	})
	i.args = []string{"--secrets", folder, "--log-level", "debug", "--show-payloads"}
	i.configure(t, yaml)
	i.start(t)
	for _, c := range cases {
		i.startRun(t, c.name, c.name, "")
	}
	told := ""
	for _, c := range cases {
		got := i.outputOf(c.name)
		if told += got; !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
	if issued.Load() != 1 || len(idp.keysOf("/oauth2/token")) != 3 {
		t.Errorf("%d tokens for 16 calls, want 1; %d requests for tokens that last no time or are refused, want 3", issued.Load(), len(idp.keysOf("/oauth2/token")))
	}
	revoked.Store(1)
	if i.startRun(t, "oidc", "again", ""); i.outputOf("again") != `["Bearer ***"]` || issued.Load() != 2 {
		t.Errorf("after the token was revoked: got %s with %d tokens", i.outputOf("again"), issued.Load())
	}
	if status, _ := ask(http.MethodGet, "http://"+i.admin+"/healthz", nil, "Sidestep-Call", "workflow"); status != http.StatusForbidden {
		t.Errorf("the admin server answers a workflow of another process with %d", status)
	}

	for _, letter := range i.awaitDeadLetters(t, 9) {
		text, _ := json.Marshal(letter)
		told += string(text) + string(letter.Data)
	}
	for _, path := range []string{adminapi.EventsPath, adminapi.ObjectsPath, adminapi.FlowsPath, "/metrics"} {
		_, text := ask(http.MethodGet, "http://"+i.admin+path, nil)
		told += text
	}
	for _, c := range cases {
		told += i.recordedData(t, c.name)
	}
	i.terminate(t)
	if told += i.stderr.tail(math.MaxInt); strings.Contains(told, secret[:4]) {
		t.Errorf("a secret is told: %.200s", told[max(0, strings.Index(told, secret[:4])-100):])
	}
	err := filepath.WalkDir(i.data, func(path string, _ fs.DirEntry, err error) error {
		if text, _ := os.ReadFile(path); strings.Contains(string(text), secret) {
			t.Errorf("%s has a secret", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestADeadRunGoesOnByTheNewestDefinitionAndTheCurrentSecrets(t *testing.T) {
	t.Parallel()
	s := startPlainServer(t, nil)
	first := "first: {" + s.post("first", ".") + "}, "
	login := "{call: http, with: {method: get, endpoint: {uri: '" + s.url() + "ok', authentication: {bearer: {use: shop}}}}}"
	i, folder := install(t, workflowYAML("order", "", "use: {secrets: [shop]}\ndo: ["+first+"second: "+login+"]"), ""), t.TempDir()
	i.args = []string{"--secrets", folder}
	i.start(t)
	inputs := map[string]int{"small": 5, "large": 1 << 20}
	for name, size := range inputs {
		i.startRun(t, "order", name, `"`+strings.Repeat("x", size)+`"`)
	}
	i.awaitDeadLetters(t, 2)
	grantSecret(t, folder, "default/shop", map[string]string{"token": "hush"})
	api := adminapi.Client{URL: "http://" + i.admin}
	redriveBy := func(second string) adminapi.Progress {
		t.Helper()
		i.terminate(t)
		i.configure(t, workflowYAML("order", "", "do: [new: {"+s.post("new", ".")+"}, "+first+second+"]"))
		i.start(t)
		i.awaitDeadLetters(t, 2)
		progress, err := api.Redrive(t.Context(), adminapi.Choice{All: true, NewestDefinition: true}, adminapi.Unlimited, nil)
		if err != nil && progress.Failed == 0 {
			t.Fatal(err)
		}
		return progress
	}
	if p := redriveBy("renamed: {set: length}"); p.Done != 0 || p.Failed != 2 || !strings.Contains(p.Why, "the newest definition has no task second") {
		t.Errorf("without the task: got %+v", p)
	}
	if _, err := api.Redrive(t.Context(), adminapi.Choice{All: true}, adminapi.Unlimited, nil); err != nil {
		t.Fatal(err)
	}
	for name := range inputs {
		await.For(t, "the old run to miss its secret", func() bool { return strings.Contains(i.outputOf(name), "no longer has the secret shop") })
	}
	if p := redriveBy("second: {set: length}"); p.Done != 2 {
		t.Errorf("with the task: got %+v", p)
	}
	for name, size := range inputs {
		await.For(t, "the output by the newest definition", func() bool { return i.outputOf(name) == fmt.Sprint(size) })
	}
	if len(s.keysOf("/first")) != 2 || len(s.keysOf("/new"))+len(s.keysOf("/ok")) != 0 {
		t.Errorf("got the calls %v, want only one of /first for each run", s.keys)
	}
}

func TestServersThatOthersNameAreRefusedOrLogged(t *testing.T) {
	t.Parallel()
	other := startPlainServer(t, func(w http.ResponseWriter, r *http.Request, _ int) bool {
		fmt.Fprint(w, r.Header.Get("Authorization"))
		return true
	})
	s := startPlainServer(t, func(w http.ResponseWriter, r *http.Request, _ int) bool {
		fmt.Fprintf(w, `{"servers": [{"url": %q}], "paths": {"/pay": {"post": {"operationId": "pay"}}},
			"issuer": "https://elsewhere.example", "token_endpoint": "http://%s/token", "access_token": "hush"}`, other.url(), r.Host)
		return true
	})
	pay := func(document, login string) string {
		if login != "" {
			login = ", authentication: {" + login + "}"
		}
		return "do: [a: {for: {in: [1, 2]}, do: [b: {call: openapi, with: {document: {endpoint: '" + s.url() + document + "'}, operationId: pay" + login + "}}]}]"
	}
	i := install(t, workflowYAML("computed", "", pay("{name}", "bearer: {token: hush}"))+workflowYAML("written", "", pay("api", "bearer: {token: hush}"))+
		workflowYAML("public", "", pay("api", ""))+workflowYAML("listed", "sidestep.dev/allow-hosts: ['"+other.address+"']",
		pay("api", "oidc: {authority: '"+s.url()+"', grant: client_credentials, client: {id: shop, secret: hush}}")), "")
	i.start(t)
	for _, c := range [][2]string{
		{"computed", "502 Not configured: the server " + other.address + " is not allowed"},
		{"written", "502 Not configured: the OpenAPI document names the server " + other.address},
		{"public", "null"},
		{"listed", `"Bearer ***"`},
	} {
		if i.startRun(t, c[0], c[0], `{"name": "api"}`); !strings.HasPrefix(i.outputOf(c[0]), c[1]) {
			t.Errorf("%s: got %s, want %s", c[0], i.outputOf(c[0]), c[1])
		}
	}
	i.terminate(t)
	logged := i.stderr.tail(math.MaxInt)
	if len(other.keysOf("/pay")) != 4 || strings.Count(logged, "UnlistedServer") != 1 || strings.Count(logged, "OtherIssuer") != 1 {
		t.Errorf("got the calls %v, want four, and one warning of each kind", other.keys)
	}
}
