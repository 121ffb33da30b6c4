package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"time"

	cloudevents "github.com/cloudevents/sdk-go/v2"
	"github.com/cloudevents/sdk-go/v2/binding"
	cehttp "github.com/cloudevents/sdk-go/v2/protocol/http"
)

// step handles an event. path is the request's path. An error of type *refusal sets the response status; any other error is a 500.
type step func(ctx context.Context, path string, in cloudevents.Event) (outcome, error)

// outcome is the result of handling an event.
type outcome struct {
	event *cloudevents.Event // the answer, or nil for none
	note  string             // a human-readable summary
	file  string             // path of the file that the step wrote, if any
	bytes int                // size of the written file
}

// refusal is an error with the HTTP status to answer with.
type refusal struct {
	status int
	reason string
}

func (r *refusal) Error() string { return r.reason }

func refuse(status int, format string, args ...any) error {
	return &refusal{status, fmt.Sprintf(format, args...)}
}

// stepNames returns the names of the steps in the order of their ports.
func stepNames() []string {
	return []string{
		"resize", "caption", "frame", "collect", "sort", "flaky", "sepia", "album", "lost", "probe", "poster", "gallery",
		"thumb", "label", "tone", "wall",
	}
}

// steps returns the steps by name. Collected files go into subfolders of the given directory.
func steps(out string) map[string]step {
	collect := func(folder string) step { return (&collector{folder: filepath.Join(out, folder)}).step }
	return map[string]step{
		"resize":  picture("resized", resize),
		"caption": picture("captioned", caption),
		"frame":   picture("framed", frame),
		"collect": collect("pics"),
		"sort":    sortByShape,
		"flaky":   (&flaky{tried: make(map[string]int), step: picture("framed", frame)}).handle,
		"sepia":   picture("toned", sepia),
		"album":   collect("prints"),
		"lost":    collect("lost"),
		"probe":   probe,
		"poster":  poster,
		"gallery": collect("films"),
		"thumb":   picture("resized", resize),
		"label":   picture("captioned", caption),
		"tone":    picture("toned", sepia),
		"wall":    collect("wall"),
	}
}

// maxEventBytes limits the size of a request's body.
const maxEventBytes = 32 << 20

// handler wraps a step in an HTTP handler, using only the SDK's codec. The SDK's receiver is avoided because it may hand an event
// to the goroutine of another request, whose context can end too early.
func handler(name string, do step, p *printer) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Read the whole body first, to detect truncation: the read fails if the body is shorter than its Content-Length.
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxEventBytes))
		if tooLarge := (*http.MaxBytesError)(nil); errors.As(err, &tooLarge) {
			http.Error(w, fmt.Sprintf("want at most %d bytes", tooLarge.Limit), http.StatusRequestEntityTooLarge)
			return
		} else if err != nil {
			// Only the transfer failed, not the event, so answer 408, which the sender retries.
			http.Error(w, "the body broke off: "+err.Error(), http.StatusRequestTimeout)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		in, err := cloudevents.NewEventFromHTTPRequest(r)
		if err == nil {
			err = in.Validate()
		}
		if err != nil {
			http.Error(w, "want a CloudEvent: "+err.Error(), http.StatusBadRequest)
			return
		}
		began := time.Now()
		ctx := withClaim(r.Context(), r.Header.Get(claimHeader) != "")
		out, err := do(ctx, r.URL.Path, *in)
		p.handled(name, *in, began, out, err)
		var refused *refusal
		switch {
		case errors.As(err, &refused):
			http.Error(w, refused.reason, refused.status)
		case err != nil:
			http.Error(w, err.Error(), http.StatusInternalServerError)
		case out.event == nil:
			w.WriteHeader(http.StatusAccepted)
		default:
			// Ignore the error: it only means that the client has disconnected.
			_ = cehttp.WriteResponseWriter(r.Context(), binding.ToMessage(out.event), http.StatusOK, w)
		}
	})
}
