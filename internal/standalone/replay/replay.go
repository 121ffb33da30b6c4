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
	// Paths of files whose objects replace the capture's objects.
	Paths []string
	// Remote: steps are called that are not on this machine, too.
	Remote bool
	// JSON has the report be one JSON object, and not for people.
	JSON           bool
	Stdout, Stderr io.Writer
	Logger         *slog.Logger
}

// Run's errors if the event did not go through. The report has said so.
var (
	ErrFailed = errors.New("the event failed again")
	ErrHeld   = errors.New("the event came to a step that has no address here")
)

// drain is how long attempts under way may take when the run is stopped.
const drain = time.Second

// replay is one run.
type replay struct {
	Config
	name     string // of the file, for people
	captured *capture.Capture
	data     []byte
	set      *manifest.Set

	entry  string            // "namespace/name" of the channel that the event is posted to
	remote map[string]string // addresses that are not called, by subscription
}

// Run runs the event, and writes to Stdout its outcome. Invalid files are an error of type
// manifest.Problems, and nothing was started.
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

// read takes in the file.
func (r *replay) read() (err error) {
	if r.name = r.File; r.File == manifest.Stdin {
		r.name = "<stdin>"
	}
	text, err := readFile(r.File)
	if err != nil {
		return r.wrong("cannot be read: %v", err)
	}
	// First, as its errors about YAML are the best.
	if r.set, err = manifest.LoadCapture(r.name, text, r.Paths); err != nil {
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
				err = of.Err // the error that is printed has the path anyway
			}
			return nil, err
		}
		defer f.Close() // it was only read
	}
	return io.ReadAll(io.LimitReader(f, capture.MaxBytes+1)) // which is then refused as too large
}

// wrong returns an error about the file.
func (r *replay) wrong(format string, v ...any) error {
	return manifest.Problems{{File: r.name, Message: fmt.Sprintf(format, v...)}}
}

// run has a process of its own deliver the event, and ends it.
func (r *replay) run(ctx context.Context, dir string) (s *story, err error) {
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

// post sends the event.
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
		const most = 1024
		why, _ := io.ReadAll(io.LimitReader(resp.Body, most)) // for the message
		return r.wrong("has an event that is not accepted: %s", bytes.TrimSpace(why))
	}
	return nil
}

// story is the outcome of the event.
type story struct {
	events []adminapi.Event
	dead   []adminapi.DeadLetter
	held   []adminapi.Step // not called
	later  int64           // to be delivered later
}

const (
	lookEvery = 50 * time.Millisecond
	// tellEvery is the pause between two lines of progress.
	tellEvery = 5 * time.Second
)

// now returns the step that has the event, in words, if there is one.
func (r *replay) now(at string) string {
	if at == "" {
		return ""
	}
	return ", now at " + r.drawer(nil).Name(at)
}

// follow waits until nothing goes on any more.
func (r *replay) follow(ctx context.Context, api *adminapi.Client) (*story, error) {
	began, told := time.Now(), time.Now()
	for hops := -1; ; {
		steps, err := api.Flows(ctx, adminapi.Choice{})
		if err != nil {
			return nil, err
		}
		seen, err := api.Events(ctx, adminapi.Choice{Limit: adminapi.MaxListed})
		if err != nil {
			return nil, err
		}
		s, busy, at := &story{events: seen.Events}, false, ""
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
		// Twice the same: an event may have left one step, and not have come to the next, while
		// they were asked one after the other.
		if !busy && count == hops {
			s.dead, err = api.DeadLetters(ctx, adminapi.Choice{}, false)
			return s, err
		}
		if hops = count; busy {
			hops = -1
		}
		if time.Since(told) >= tellEvery {
			told = time.Now()
			fmt.Fprintf(r.Stderr, "under way since %s, %s so far%s; Ctrl-C ends it\n",
				terminal.Age(time.Since(began)), terminal.Count(count, "hop"), r.now(at))
		}
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-time.After(lookEvery):
		}
	}
}
