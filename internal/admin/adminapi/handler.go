package adminapi

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Operator carries out the API's requests. A method can set the HTTP status of the response by returning an *Error.
type Operator interface {
	// Flows lists the steps chosen, in the order of their flows.
	Flows(ctx context.Context, c Choice) ([]Step, error)
	// DeadLetters lists the chosen dead letters, the oldest of each subscription first.
	DeadLetters(ctx context.Context, c Choice, data bool) ([]DeadLetter, error)
	// Redrive resends dead letters and Drop deletes them. Both report their progress. They return an error when ctx ends, and
	// ErrBroken when the process is shutting down.
	Redrive(ctx context.Context, c Choice, rate float64, report func(Progress)) error
	Drop(ctx context.Context, c Choice, report func(Progress)) error
	// Pause pauses or resumes the chosen steps.
	Pause(ctx context.Context, c Choice, paused bool) ([]Step, error)
}

// Guard decides whether a request may read a namespace or, if act is set, change its events. An empty namespace means all
// namespaces. A Guard that returns false has already written the response.
type Guard func(w http.ResponseWriter, r *http.Request, namespace string, act bool) bool

// LongestAction limits how long one action may run. To continue, the caller must repeat the request, which rechecks its permissions.
const LongestAction = time.Hour

const (
	// progressInterval is the minimum time between two progress lines.
	progressInterval = 200 * time.Millisecond
	// writeTimeout is how long a client may take to read a line. A slower client is treated as disconnected.
	writeTimeout = 30 * time.Second
)

// Handler serves the routes. A nil guard admits every caller.
func Handler(o Operator, guard Guard) http.Handler {
	h := &handler{o, guard}
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+FlowsPath, h.read(h.flows, namesOnly))
	mux.HandleFunc("GET "+DeadLettersPath, h.read(h.deadLetters, "data", dataBytes, after, "names"))
	mux.HandleFunc("POST "+RedrivePath, h.act(h.redrive, "rate", newest, skipRemoved, renameParameter))
	mux.HandleFunc("POST "+DropPath, h.act(h.drop))
	mux.HandleFunc("POST "+PausePath, h.act(h.pause(true)))
	mux.HandleFunc("POST "+ResumePath, h.act(h.pause(false)))
	return mux
}

type handler struct {
	Operator
	guard Guard
}

// route handles a request whose Choice has already been parsed.
type route func(w http.ResponseWriter, r *http.Request, c Choice) error

func (h *handler) read(do route, also ...string) http.HandlerFunc { return h.serve(do, false, also) }

// act serves a route that changes something.
func (h *handler) act(do route, also ...string) http.HandlerFunc {
	return h.serve(func(w http.ResponseWriter, r *http.Request, c Choice) error {
		switch {
		// Reject requests from browsers, which add an Origin header. Otherwise any web page could trigger an action.
		case r.Header.Get("Origin") != "":
			return &Error{Status: http.StatusForbidden, Text: "web pages may not do this: use the command sidestep, or curl"}
		case !commanded(r):
			return &Error{Status: http.StatusForbidden, Text: "events may not do this: if a person or a program means it, add the header " + CommandHeader + ": yes"}
		case !c.All && !c.narrow():
			return bad("nothing is chosen: say which by namespace, flow, channel or subscription, or all=true for all that there is")
		}
		return do(w, r, c)
	}, true, also)
}

// CommandHeader marks a request as a command. An event cannot set it, because event attributes become Ce- headers. A foreign web
// page cannot set it either, because the browser would first send a CORS preflight.
const CommandHeader = "Sidestep-Command"

// commanded reports whether r is an operator's command. A subscription could point at the admin API, and its events must not trigger
// actions. Commands carry CommandHeader. Older clients and "curl -X POST" lack it, so their requests pass if they have no body and no event
// headers.
func commanded(r *http.Request) bool {
	if r.Header.Get(CommandHeader) != "" {
		return true
	}
	for name := range r.Header {
		if strings.HasPrefix(name, "Ce-") {
			return false
		}
	}
	by, _, _ := strings.Cut(r.UserAgent(), "/")
	return r.ContentLength == 0 && r.Header.Get("Content-Type") == "" && (by == "Go-http-client" || by == "curl")
}

// Acts reports whether an unescaped URL path leads to a route that changes something.
func Acts(urlPath string) bool {
	switch path.Clean("/" + urlPath) {
	case RedrivePath, DropPath, ReplayPath, PausePath, ResumePath, TryNowPath, ReleaseWaitsPath, DropWaitsPath, SendPath, DeliverRemovedPath, DropRemovedPath,
		CancelPath, CancelledPath, MigratePath, MigratedPath, ForgetPath, ForgottenPath, ReleasePath:
		return true
	}
	return false
}

func (h *handler) serve(do route, act bool, also []string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		query, err := url.ParseQuery(r.URL.RawQuery)
		if err != nil {
			answer(w, bad("the query cannot be read: %v", err))
			return
		}
		c, err := parseChoice(query, also...)
		if err != nil {
			answer(w, err)
			return
		}
		if h.guard != nil && !h.guard(w, r, c.Namespace, act) {
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), LongestAction)
		defer cancel()
		Limited(w, r.WithContext(ctx), c, func(w http.ResponseWriter, r *http.Request) {
			if err := do(w, r, c); err != nil {
				answer(w, err)
			}
		})
	}
}

// answer writes an error as the response.
func answer(w http.ResponseWriter, err error) {
	var known *Error
	if !errors.As(err, &known) {
		known = &Error{Status: http.StatusServiceUnavailable, Text: err.Error()}
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(known.Status)
	_ = json.NewEncoder(w).Encode(known) // fails only if the client has disconnected
}

// lines writes each element as one line of JSON.
func lines[T any](w http.ResponseWriter, all []T) {
	w.Header().Set("Content-Type", "application/jsonl")
	out := json.NewEncoder(w)
	for i := range all {
		if out.Encode(&all[i]) != nil {
			return // the client has disconnected
		}
	}
}

func (h *handler) flows(w http.ResponseWriter, r *http.Request, c Choice) error {
	steps, err := h.Flows(r.Context(), c)
	if err == nil {
		lines(w, steps)
	}
	return err
}

func (h *handler) deadLetters(w http.ResponseWriter, r *http.Request, c Choice) error {
	data, err := pageOf(r, &c)
	if err != nil {
		return err
	}
	letters, err := h.DeadLetters(r.Context(), c, data)
	if err == nil {
		lines(w, letters)
	}
	return err
}

// pageOf validates the page size of a list request, defaults c.Limit, and reports whether event data was requested.
func pageOf(r *http.Request, c *Choice) (data bool, err error) {
	if data, err = wantsData(r); err != nil {
		return false, err
	}
	limit := MaxListed
	if data {
		limit = MaxListedWithData
	}
	if c.Limit > limit {
		return false, bad("limit is %d: want %d at most, and after=CURSOR for those behind the last one", c.Limit, limit)
	}
	if c.DataBytes > MaxDataBytes && c.Limit != 1 {
		return false, bad("data-bytes is %d: more than %d are shown of one event alone, with limit=1", c.DataBytes, MaxDataBytes)
	}
	if c.Limit == 0 {
		c.Limit = DefaultLimit
	}
	return data, nil
}

// wantsData parses the boolean query parameter "data".
func wantsData(r *http.Request) (data bool, err error) {
	text := r.URL.Query().Get("data")
	if text == "" {
		return false, nil
	}
	if data, err = strconv.ParseBool(text); err != nil {
		return false, bad("data is %.32q: want true or false", text)
	}
	return data, nil
}

func (h *handler) redrive(w http.ResponseWriter, r *http.Request, c Choice) error {
	if c.Renames != "" && !c.NewestDefinition {
		return bad("rename is for the newest definition: add newest=true")
	}
	rate, err := parseRate(r.URL.Query().Get("rate"))
	if err != nil {
		return err
	}
	follow(w, r, func(ctx context.Context, report func(Progress)) error { return h.Redrive(ctx, c, rate, report) })
	return nil
}

func (h *handler) drop(w http.ResponseWriter, r *http.Request, c Choice) error {
	follow(w, r, func(ctx context.Context, report func(Progress)) error { return h.Drop(ctx, c, report) })
	return nil
}

func (h *handler) pause(paused bool) route {
	return func(w http.ResponseWriter, r *http.Request, c Choice) error {
		steps, err := h.Pause(r.Context(), c, paused)
		if err == nil {
			lines(w, steps)
		}
		return err
	}
}

// follow runs a long action and streams its progress, until the action ends or the client disconnects.
func follow(w http.ResponseWriter, r *http.Request, do func(ctx context.Context, report func(Progress)) error) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	out := http.NewResponseController(w)
	w.Header().Set("Content-Type", "application/jsonl")
	w.WriteHeader(http.StatusOK)
	if out.Flush() != nil {
		return
	}
	var mu sync.Mutex
	var last Progress
	var lastWrite time.Time
	write := func() {
		lastWrite = time.Now()
		if out.SetWriteDeadline(lastWrite.Add(writeTimeout)) != nil || json.NewEncoder(w).Encode(&last) != nil || out.Flush() != nil {
			cancel()
		}
	}
	err := do(ctx, func(p Progress) {
		mu.Lock()
		defer mu.Unlock()
		if last = p; time.Since(lastWrite) >= progressInterval {
			write()
		}
	})
	mu.Lock()
	defer mu.Unlock()
	last.Over = true
	if err != nil {
		last.Error, last.Ending = err.Error(), errors.Is(err, ErrBroken)
	}
	write()
}
