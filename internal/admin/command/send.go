package command

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/sequence"
)

const (
	structuredType = "application/cloudevents+json"
	// peekBytes is how much of a file is read to detect its format.
	peekBytes = 8 << 20
	// longestWait is the maximum of --wait. It must equal ingress.MaxWait.
	longestWait = 5 * time.Minute
)

// sending holds the flags of send.
type sending struct {
	id, kind, source, contentType string
	attributes                    []string
	wait                          time.Duration
}

func (a *app) sendCommand() *cobra.Command {
	s := sending{wait: 30 * time.Second}
	c := &cobra.Command{
		Use:   "send FLOW [FILE]",
		Short: "Post an event to a flow, and show its answer",
		Long: "Posts an event to a flow, waits for the answer, and prints its data. FILE is the\n" +
			"event's data, or a whole CloudEvent in JSON; - is the standard input.",
		Args: a.atLeastFlow,
		ValidArgsFunction: func(c *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveDefault
			}
			return a.completeSteps(c, args, typed)
		},
		RunE: func(c *cobra.Command, args []string) error { return a.send(c, &s, args) },
	}
	f := c.Flags()
	f.StringVar(&s.kind, "type", "dev.sidestep.send", "CloudEvents `type` of the event")
	f.StringVar(&s.source, "source", "/sidestep/send", "`source` of the event")
	f.StringVar(&s.id, "id", "", "`id` of the event (default: a random one)")
	f.StringVar(&s.contentType, "content-type", "", "media `type` of the data (default: by the file's name and content)")
	f.StringArrayVar(&s.attributes, "set", nil, "another attribute, as `name=value`; may be repeated")
	f.Func("wait", "`duration` to wait for the answer, up to 5m; 0s for none (default 30s)", func(text string) (err error) {
		if s.wait, err = notation.ParseDuration(text); err == nil && (s.wait < 0 || s.wait > longestWait) {
			return fmt.Errorf("want 0s to %v", longestWait)
		}
		return err
	})
	return c
}

func (a *app) send(c *cobra.Command, s *sending, args []string) error {
	name, data, size := "", io.Reader(http.NoBody), int64(0)
	switch {
	case len(args) == 1:
	case args[1] == "-":
		data, size = a.In, -1
	default:
		file, err := os.Open(args[1])
		if err != nil {
			return err
		}
		defer file.Close()
		name, data, size = args[1], file, -1
		if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
			size = info.Size()
		}
	}
	e, err := s.event(name, data, size, c.Flags().Changed)
	if err != nil {
		return err
	}
	f, err := a.connect(c)
	if err != nil {
		return err
	}
	channel, err := a.entrance(c.Context(), f, args[0])
	if err != nil {
		return err
	}
	began := time.Now()
	res, err := sendTo(c.Context(), f, channel, e)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	return a.showAnswer(s, res, time.Since(began))
}

// event builds the event to send from a file's content. The "given" callback reports whether the user set a flag.
func (s *sending) event(name string, data io.Reader, size int64, given func(flag string) bool) (adminapi.Message, error) {
	body := bufio.NewReaderSize(data, peekBytes)
	head, err := body.Peek(peekBytes)
	if err != nil && err != io.EOF { // Peek never wraps io.EOF
		return adminapi.Message{}, fmt.Errorf("read the data: %w", err)
	}
	e := adminapi.Message{Header: http.Header{}, Body: body, Length: size}
	if s.wait > 0 {
		e.Header.Set("Prefer", fmt.Sprintf("wait=%d", (s.wait+time.Second-1)/time.Second))
	}
	text := bytes.TrimPrefix(head, []byte("\ufeff"))
	var whole struct{ SpecVersion, ID string }
	isEvent := json.Unmarshal(text, &whole) == nil && whole.SpecVersion != ""
	if isEvent && s.contentType == "" || s.contentType == structuredType {
		if i := slices.IndexFunc(attributeFlags, given); i >= 0 {
			return e, usagef("the file is a whole event, which has its own attributes: leave out --%s, or say --content-type application/json", attributeFlags[i])
		}
		s.id = whole.ID
		e.Header.Set("Content-Type", structuredType)
		return e, nil
	}
	if len(head) > 0 {
		e.Header.Set("Content-Type", cmp.Or(s.contentType, mediaType(name, text)))
	}
	s.id = cmp.Or(s.id, strings.ToLower(rand.Text()[:12]))
	for _, a := range append([]string{"specversion=1.0", "id=" + s.id, "source=" + s.source, "type=" + s.kind}, s.attributes...) {
		name, value, ok := strings.Cut(a, "=")
		if !ok || name == "" || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789") != "" {
			return e, usagef("--set is %q: want name=value, with a name of lower-case letters a-z and digits", a)
		}
		e.Header.Add("Ce-"+name, url.PathEscape(value))
	}
	return e, nil
}

var attributeFlags = []string{"id", "type", "source", "set"}

// mediaType guesses the type of data from the name of its file, or from how it begins.
func mediaType(name string, head []byte) string {
	if byName := mime.TypeByExtension(filepath.Ext(name)); byName != "" {
		return byName
	}
	if json.Valid(head) {
		return "application/json"
	}
	return http.DetectContentType(head)
}

// entrance returns the channel through which events enter a flow.
func (a *app) entrance(ctx context.Context, f *Fleet, flow string) (string, error) {
	named := f.choice()
	named.NamesOnly = true
	all, err := a.steps(ctx, f, named)
	if err != nil {
		return "", err
	}
	steps, err := a.flow(f, all, flow)
	if err != nil {
		return "", err
	}
	for _, first := range sequence.Entrances(steps[0].Flow) {
		if slices.ContainsFunc(steps, func(s adminapi.Step) bool { return s.Channel == first }) {
			return first, nil
		}
	}
	return steps[0].Channel, nil
}

// sendTo posts an event through one dispatcher. It first probes for a reachable dispatcher, because the event can be sent only once.
func sendTo(ctx context.Context, f *Fleet, channel string, e adminapi.Message) (*http.Response, error) {
	choice := f.choice()
	choice.Channel = channel
	d, err := one(f, func(d Dispatcher) (Dispatcher, error) {
		named := choice
		named.NamesOnly = true
		_, err := d.Flows(ctx, named)
		return d, err
	})
	if err != nil {
		return nil, err
	}
	return d.Send(ctx, choice, e)
}

// Send implements adminapi.Door.
func (u *mergedFleet) Send(w http.ResponseWriter, r *http.Request, channel string) error {
	res, err := sendTo(r.Context(), u.fleet, channel, adminapi.Message{Header: r.Header, Body: r.Body, Length: r.ContentLength})
	if err != nil {
		return err
	}
	defer res.Body.Close()
	maps.Copy(w.Header(), res.Header)
	w.WriteHeader(res.StatusCode)
	_, _ = io.Copy(w, res.Body) // too late to report an error; the browser sees a truncated body
	return nil
}
