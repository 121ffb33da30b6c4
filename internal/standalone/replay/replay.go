package replay

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/capture"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/standalone"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Config configures a replay.
type Config struct {
	// File is the capture's file; "-" is the standard input.
	File string
	// Paths lists files whose objects replace the objects of the same name in the capture.
	Paths []string
	// Loader reads the capture and Paths.
	Loader manifest.Loader
	// Remote also allows calls to steps on other machines.
	Remote bool
	// JSON prints the report as one JSON object instead of text.
	JSON           bool
	Stdout, Stderr io.Writer
	Logger         *slog.Logger
}

// Errors that Run returns if the event did not complete its flow. The printed report already has the details.
var (
	ErrFailed = errors.New("the event failed again")
	ErrHeld   = errors.New("the event came to a step that has no address here")
)

// drain is how long calls in flight may take when the replay is stopped.
const drain = time.Second

// replay holds the state of one call of Run.
type replay struct {
	Config
	name     string // the file's name in messages
	captured *capture.Capture
	data     []byte
	set      *manifest.Set

	entry  string            // "namespace/name" of the channel that the event is posted to
	remote map[string]string // addresses that must not be called, keyed by subscription
}

// Run replays the event and writes the outcome to c.Stdout. If the files are invalid, it returns manifest.Problems without
// starting anything.
func Run(ctx context.Context, c Config) error {
	r := &replay{Config: c}
	if err := r.read(); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "sidestep-replay-")
	if err != nil {
		return fmt.Errorf("make a folder for the run: %w", err)
	}
	defer func() {
		if err := os.RemoveAll(dir); err != nil {
			r.Logger.Warn("the folder of the run is left", "error", err)
		}
	}()
	s, err := r.run(ctx, dir)
	if err != nil {
		return err
	}
	return r.report(s)
}

// read loads the flow and the event from the capture file.
func (r *replay) read() (err error) {
	if r.name = r.File; r.File == manifest.Stdin {
		r.name = "<stdin>"
	}
	text, err := readFile(r.File)
	if err != nil {
		return r.wrong("cannot be read: %v", err)
	}
	// Load the flow first, because package manifest has the better messages for YAML errors.
	if r.set, err = r.Loader.LoadCapture(r.name, text, r.Paths); err != nil {
		return err
	}
	if r.captured, err = capture.Read(text); err != nil {
		return r.wrong("%v", err)
	}
	r.data, err = r.captured.Event.Data()
	if errors.Is(err, capture.ErrNoData) {
		return r.wrong("has no data of the event, which had %s: write it there as event.text or event.base64, "+
			"or capture the event again with --data FILE", terminal.Size(r.captured.Event.Bytes))
	}
	return err
}

func readFile(path string) ([]byte, error) {
	f := os.Stdin
	if path != manifest.Stdin {
		var err error
		if f, err = os.Open(path); err != nil {
			var of *os.PathError
			if errors.As(err, &of) {
				err = of.Err // the caller adds the path
			}
			return nil, err
		}
		defer f.Close()
	}
	return io.ReadAll(io.LimitReader(f, capture.MaxBytes+1)) // the extra byte lets the parser detect an oversized file
}

// wrong returns an error about the file.
func (r *replay) wrong(format string, v ...any) error {
	return manifest.Problems{{File: r.name, Message: fmt.Sprintf(format, v...)}}
}

// run starts a private standalone dispatcher, posts the event, waits for the outcome, and stops the dispatcher.
func (r *replay) run(ctx context.Context, dir string) (s *result, err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	type addresses struct{ events, admin string }
	began, ended := make(chan addresses, 1), make(chan error, 1)
	go func() {
		ended <- standalone.Run(ctx, standalone.Config{
			Flow:   &standalone.Flow{Set: r.set, Amend: r.amend, Began: func(events, admin string) { began <- addresses{events, admin} }},
			Listen: "127.0.0.1:0", Admin: "127.0.0.1:0", Data: dir, Drain: drain, Stdout: io.Discard, Logger: r.Logger,
		})
	}()
	select {
	case at := <-began:
		if err = r.post(ctx, "http://"+at.events+"/"+r.entry); err == nil {
			s, err = r.follow(ctx, &adminapi.Client{URL: "http://" + at.admin})
		}
	case err := <-ended:
		if err == nil {
			err = context.Cause(ctx)
		}
		return nil, err
	}
	stop()
	return s, errors.Join(err, <-ended)
}

func (r *replay) post(ctx context.Context, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(r.data))
	if err != nil {
		return err
	}
	e := event.Event{SpecVersion: "1.0"}
	known := map[string]*string{"id": &e.ID, "source": &e.Source, "type": &e.Type, "datacontenttype": &e.DataContentType}
	for name, value := range r.captured.Event.Attributes {
		if field := known[name]; field != nil {
			*field = value
		} else if name != "specversion" {
			e.Attributes = append(e.Attributes, event.Attribute{Name: name, Value: value})
		}
	}
	event.AppendHTTPHeader(req.Header.Add, &e)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return fmt.Errorf("post the event: %w", err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusAccepted {
		const maxBytes = 1024
		why, _ := io.ReadAll(io.LimitReader(resp.Body, maxBytes)) // best effort: only used in the error message
		return r.wrong("has an event that is not accepted: %s", bytes.TrimSpace(why))
	}
	return nil
}

// result records what happened to the replayed event.
type result struct {
	events []adminapi.Event
	dead   []adminapi.DeadLetter
	held   []adminapi.Step // steps that the event reached but that must not be called
	later  int64           // number of events scheduled for later delivery
}

const (
	pollInterval = 50 * time.Millisecond
	// progressInterval is the time between two progress messages.
	progressInterval = 5 * time.Second
)

// now returns ", now at STEP" for a progress message, or "" if at is empty.
func (r *replay) now(at string) string {
	if at == "" {
		return ""
	}
	return ", now at " + r.drawer(nil).Name(at)
}

// follow polls the admin API until the flow is idle, and returns the result.
func (r *replay) follow(ctx context.Context, api *adminapi.Client) (*result, error) {
	began, reported := time.Now(), time.Now()
	for hops := -1; ; {
		steps, err := api.Flows(ctx, adminapi.Choice{})
		if err != nil {
			return nil, err
		}
		seen, err := api.Events(ctx, adminapi.Choice{Limit: adminapi.MaxListed})
		if err != nil {
			return nil, err
		}
		s, busy, at := &result{events: seen.Events}, false, ""
		for _, step := range steps {
			s.later += step.Later
			switch {
			case step.Paused && step.Lag > 0:
				s.held = append(s.held, step)
			case !step.Paused && (step.Lag > 0 || step.InFlight > 0):
				busy, at = true, cmp.Or(step.Destination, step.Channel)
			}
		}
		count := 0
		for i := range seen.Events {
			count += len(seen.Events[i].Hops)
		}
		// Finish only after two idle polls that saw the same number of calls (hops). Steps are queried one by one, so a single
		// poll can miss an event that is between two steps.
		if !busy && count == hops {
			s.dead, err = api.DeadLetters(ctx, adminapi.Choice{}, false)
			return s, err
		}
		if hops = count; busy {
			hops = -1
		}
		if time.Since(reported) >= progressInterval {
			reported = time.Now()
			fmt.Fprintf(r.Stderr, "under way since %s, %s so far%s; Ctrl-C ends it\n",
				terminal.Age(time.Since(began)), terminal.Count(count, "hop"), r.now(at))
		}
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-time.After(pollInterval):
		}
	}
}
