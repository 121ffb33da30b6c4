package workflow

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// specification returns files of a clone of the Open Workflow Specification: see "make test-workflows".
func specification(t *testing.T, pattern string) (texts map[string]string) {
	t.Helper()
	folder := os.Getenv("SIDESTEP_WORKFLOW_SPEC")
	if folder == "" {
		t.Skip("SIDESTEP_WORKFLOW_SPEC names no folder")
	}
	files, _ := filepath.Glob(filepath.Join(folder, pattern))
	texts = map[string]string{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		texts[filepath.Base(file)] = strings.ReplaceAll(string(text), "\r", "")
	}
	return texts
}

func TestExamplesOfTheSpecification(t *testing.T) {
	t.Parallel()
	examples, loaded := specification(t, "examples/*.yaml"), 0
	for name, text := range examples {
		if _, err := Parse([]byte(text)); err == nil {
			loaded++
		} else if !strings.Contains(err.Error(), "not supported: ") {
			t.Errorf("%s is refused without saying what to use instead: %v", name, err)
		}
	}
	if t.Logf("%d of %d examples load", loaded, len(examples)); loaded < 43 {
		t.Error("want at least 43")
	}
}

// standIn fakes the two public hosts that the conformance kit calls.
func standIn() http.Handler {
	mux := http.NewServeMux()
	answer := func(pattern string, body func(*http.Request) string) {
		mux.HandleFunc("GET "+pattern, func(w http.ResponseWriter, r *http.Request) {
			text := body(r)
			if w.Header().Set("Content-Type", "application/json"); text == "" {
				w.WriteHeader(http.StatusUnauthorized)
			}
			_, _ = io.WriteString(w, text)
		})
	}
	pet := func(id, status string) string { return `{"id":` + id + `,"name":"Rex","status":"` + status + `"}` }
	answer("/v2/pet/{id}", func(r *http.Request) string { return pet(r.PathValue("id"), "sold") })
	answer("/v2/pet/findByStatus", func(r *http.Request) string { return "[" + pet("1", r.FormValue("status")) + "]" })
	answer("/basic-auth/{user}/{password}", func(r *http.Request) string {
		if user, password, _ := r.BasicAuth(); user != r.PathValue("user") || password != r.PathValue("password") {
			return ""
		}
		return `{"authenticated":true}`
	})
	answer("/v2/swagger.json", func(r *http.Request) string {
		return `{"swagger":"2.0","host":"` + r.Host + `","basePath":"/v2","schemes":["https","http"],"paths":{
			"/pet/findByStatus":{"get":{"operationId":"findPetsByStatus","parameters":[{"name":"status","in":"query","required":true}]}},
			"/pet/{petId}":{"get":{"operationId":"getPetById","parameters":[{"name":"petId","in":"path","required":true}]}}}}`
	})
	return mux
}

// performAt returns a function that sends effects to server, and fails the test for any other host.
func performAt(t *testing.T, server *httptest.Server) func(*Effect) Outcome {
	send := func(r *Request) Outcome {
		if "http://"+r.URL.Host != server.URL {
			t.Fatalf("the scenario calls %s, which has no stand-in", r.URL.Host)
		}
		if r.Credentials != nil {
			r, _ = sent(t, r, nil)
		}
		request, _ := http.NewRequestWithContext(t.Context(), r.Method, r.URL.String(), nil)
		for name, value := range r.Header {
			request.Header.Set(name, value)
		}
		response, err := server.Client().Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		return Outcome{Status: response.StatusCode, Request: r, Err: err, Message: Message{ContentType: response.Header.Get("Content-Type"), Data: body}}
	}
	return func(e *Effect) Outcome {
		switch {
		case e.Request == nil:
			return Outcome{}
		case e.Operation == nil:
			return send(e.Request)
		}
		document, err := ParseDocument(send(e.Request).Data, e.Request.URL)
		if err != nil {
			return Outcome{Err: err}
		}
		request, err := document.Request(e.Operation)
		if err != nil {
			return Outcome{Err: err}
		}
		return send(request)
	}
}

var (
	gherkinStep = regexp.MustCompile(`(?m)^\s*(?:Given|When|Then|And) (.*?) *$(?:\s*"""yaml\n((?s:.*?))""")?`)
	quoted      = regexp.MustCompile(`'([^']*)'`)
)

func TestConformanceKit(t *testing.T) {
	t.Parallel()
	features, scenarios := specification(t, "ctk/features/*.feature"), 0
	server := httptest.NewServer(standIn())
	defer server.Close()
	local := strings.NewReplacer("https://petstore.swagger.io", server.URL, "https://httpbin.org", server.URL)
	for _, feature := range features {
		for _, text := range strings.Split(local.Replace(feature), "Scenario: ")[1:] {
			name, _, _ := strings.Cut(text, "\n")
			scenarios++
			t.Run(name, func(t *testing.T) {
				s := scenario{T: t, world: world{perform: performAt(t, server)}}
				for _, step := range gherkinStep.FindAllStringSubmatch(text, -1) {
					s.do(step[1], step[2])
				}
			})
		}
	}
	if scenarios < 21 {
		t.Errorf("found %d scenarios, want at least 21", scenarios)
	}
}

type scenario struct {
	*testing.T
	world
	program *Program
	input   string
	step    Step
}

func (s *scenario) json(text string) string {
	var n yaml.Node
	if err := yaml.Unmarshal([]byte(text), &n); err != nil {
		s.Fatal(err)
	}
	return string(values.Encode((&values.YAMLReader{Remaining: MaxData}).Read(&n, "", 0)))
}

func (s *scenario) property(path string) any {
	output, _ := values.Decode(s.step.Output)
	return values.Follow(output, "#/"+strings.ReplaceAll(path, ".", "/"))
}

func (s *scenario) do(sentence, attached string) {
	names, words := quoted.FindAllStringSubmatch(sentence, -1), strings.Fields(sentence)
	want := func(holds bool) {
		if !holds {
			s.Errorf("%s %s\ngot %s after the tasks %q", sentence, attached, describe(s.step), s.tasks)
		}
	}
	switch form := quoted.ReplaceAllString(sentence, "X"); {
	case form == "a workflow with definition:":
		s.program = mustParse(s.T, attached)
	case form == "given the workflow input is:":
		s.input = s.json(attached)
	case form == "the workflow is executed":
		s.step, _ = s.start(s.program, s.input)
	case form == "the workflow should complete":
		want(s.step.Fault == nil)
	case form == "the workflow should complete with output:":
		want(string(s.step.Output) == s.json(attached))
	case form == "the workflow should fault":
		want(s.step.Fault != nil)
	case form == "the workflow should fault with error:":
		want(s.step.Fault != nil && string(values.Encode(errorData(s.step.Fault))) == s.json(attached))
	case strings.HasPrefix(form, "the workflow output should have properties X"):
		for _, name := range names {
			want(s.property(name[1]) != nil)
		}
	case form == "the workflow output should have a X property with value:":
		want(string(values.Encode(s.property(names[0][1]))) == s.json(attached))
	case strings.HasPrefix(form, "the workflow output should have a X property containing "):
		want(strconv.Itoa(len(values.Items(s.property(names[0][1])))) == words[len(words)-2])
	case form == words[0]+" should run first":
		want(slices.Index(s.tasks, words[0]) == 0)
	case form == words[0]+" should run last":
		want(len(s.tasks) > 0 && s.tasks[len(s.tasks)-1] == words[0])
	case strings.HasPrefix(form, fmt.Sprint(words[0], " should run after ")):
		want(slices.Contains(s.tasks, words[4]) && slices.Index(s.tasks, words[0]) > slices.Index(s.tasks, words[4]))
	default:
		s.Fatalf("unknown step: %s", sentence)
	}
}
