package capture

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Capture is the YAML document that describes a captured event.
type Capture struct {
	APIVersion string `yaml:"apiVersion"`
	Kind       string `yaml:"kind"`
	// Event is the input of the failed step. If no step is known to have failed, it is the event that entered the flow.
	Event Event `yaml:"event"`
	// Enters is where the event enters the flow.
	Enters Entry `yaml:"enters"`
	// Failure is why the event became a dead letter, or nil if unknown.
	Failure *Failure `yaml:"failure,omitempty"`
	// Attempts are the event's attempts, as far as dispatchers remember them.
	Attempts []Attempt `yaml:"attempts,omitempty"`
	// Missing lists the parts that were unavailable, or were left out.
	Missing []string `yaml:"missing,omitempty"`
}

// Event is a CloudEvent.
type Event struct {
	// Attributes holds all attributes except specversion. It includes datacontenttype.
	Attributes map[string]string `yaml:"attributes"`
	// Either Text or Base64 holds the data. If the data was not captured, both are nil and Bytes is its size.
	Text   *text `yaml:"text,omitempty"`
	Base64 *text `yaml:"base64,omitempty"`
	Bytes  int64 `yaml:"bytes,omitempty"`

	Unknown map[string]any `yaml:",inline"`
}

// Entry is where an event enters a flow.
type Entry struct {
	// Channel and Subscription are "namespace/name". If Subscription is empty, all the channel's subscriptions get the event.
	Channel      string `yaml:"channel"`
	Subscription string `yaml:"subscription,omitempty"`
	// Answered means that the captured event is the step's output. A replay skips the step and sends the event to its reply destination.
	Answered bool `yaml:"answered,omitempty"`

	Unknown map[string]any `yaml:",inline"`
}

// Failure describes why an event became a dead letter.
type Failure struct {
	Time time.Time `yaml:"time"`
	// At is the address to which delivery failed.
	At       string `yaml:"at"`
	Attempts int    `yaml:"attempts"`
	// Status and Answer are the HTTP status and body of the last response. Status is 0 if there was no response.
	Status int    `yaml:"status,omitempty"`
	Reason string `yaml:"reason,omitempty"`
	Answer string `yaml:"answer,omitempty"`
}

// Attempt is one attempt to deliver the event.
type Attempt struct {
	Time time.Time `yaml:"time"`
	Took string    `yaml:"took"`
	// To is the address or channel that the event was sent to. For is its role, such as "step" or "reply" (see adminapi.Hop.Leg).
	To     string `yaml:"to"`
	For    string `yaml:"for"`
	Number int    `yaml:"attempt"`
	// ID, Type and Bytes describe the event that was sent.
	ID     string `yaml:"id"`
	Type   string `yaml:"type"`
	Bytes  int64  `yaml:"bytes"`
	Status int    `yaml:"status,omitempty"`
	Error  string `yaml:"error,omitempty"`
	// Answer is the beginning of a failing step's response.
	Answer string `yaml:"answer,omitempty"`
}

// Of builds a Capture from an event's dead letter and timeline; either may be nil. Use SetData to add the data.
func Of(letter *adminapi.DeadLetter, timeline *adminapi.Event) *Capture {
	c := &Capture{APIVersion: sequence.CaptureVersion, Kind: sequence.CaptureKind}
	switch {
	case letter != nil:
		c.ofLetter(letter)
	case timeline != nil && len(timeline.Hops) > 0:
		first := &timeline.Hops[0]
		c.Event.Attributes = map[string]string{"id": first.ID, "source": first.Source, "type": first.Type}
		c.Event.Bytes = first.Bytes
		c.Enters.Channel = first.Namespace + "/" + first.Channel
		if first.Leg != adminapi.FromOutside {
			c.Enters.Subscription = first.Namespace + "/" + first.Subscription
		}
		c.Missing = append(c.Missing, "attributes other than id, source and type: dispatchers do not remember them")
	}
	c.hideAttributes()
	if timeline != nil {
		for i := range timeline.Hops {
			c.Attempts = append(c.Attempts, attemptOf(&timeline.Hops[i]))
		}
		if timeline.Cut {
			c.Missing = append(c.Missing, "later attempts: there are more than dispatchers tell of")
		}
	}
	return c
}

func (c *Capture) ofLetter(l *adminapi.DeadLetter) {
	c.Event.Attributes = map[string]string{"id": l.ID, "source": l.Source, "type": l.Type}
	if l.ContentType != "" {
		c.Event.Attributes["datacontenttype"] = l.ContentType
	}
	for name, value := range l.Attributes {
		if !strings.HasPrefix(name, "knativeerror") { // skip the attributes that were added when the event became a dead letter
			c.Event.Attributes[name] = value
		}
	}
	c.Event.Bytes = l.Bytes
	c.Enters = Entry{Channel: l.Channel, Subscription: l.Subscription, Answered: l.Answered}
	if !isFullName(l.Subscription) { // a UID instead of a name means that the subscription was removed
		c.Enters.Subscription, c.Enters.Answered = "", false
		c.Missing = append(c.Missing, "the step that failed: it was removed, and the event enters its channel")
	}
	c.Failure = &Failure{
		Time: l.Time.UTC(), At: Address(l.Destination), Attempts: l.Attempts, Status: l.Status, Reason: Text(l.Reason), Answer: Text(l.Answer),
	}
}

func attemptOf(h *adminapi.Hop) Attempt {
	return Attempt{
		Time: h.Start.UTC(), Took: h.Took.String(), To: Address(h.Dest), For: h.Leg, Number: h.Attempt,
		ID: h.ID, Type: h.Type, Bytes: h.Bytes, Status: h.Status, Error: Text(h.Error), Answer: Text(h.Answer),
	}
}

// hideAttributes hides the attributes that may be secret.
func (c *Capture) hideAttributes() {
	for _, name := range slices.Sorted(maps.Keys(c.Event.Attributes)) {
		value := c.Event.Attributes[name]
		shown := Text(value)
		if isSecret(name) {
			shown = hidden
		}
		if shown != value {
			c.Event.Attributes[name] = shown
			c.Missing = append(c.Missing, fmt.Sprintf("what may be secret in the attribute %s: it has %s there", name, hidden))
		}
	}
}

// SetData sets the event's data, as text if it is readable and otherwise as base64.
func (c *Capture) SetData(data []byte) {
	c.Event.Text, c.Event.Base64, c.Event.Bytes = nil, nil, 0
	switch {
	case len(data) == 0:
	case isText(data):
		t := text(data)
		c.Event.Text = &t
	default:
		t := text(wrapped(base64.StdEncoding.EncodeToString(data)))
		c.Event.Base64 = &t
	}
}

// ErrNoData means that the event had data, but the file does not include it.
var ErrNoData = errors.New("the event's data is not in the file")

// Data returns the event's data, unchanged.
func (e *Event) Data() ([]byte, error) {
	switch {
	case e.Text != nil && e.Base64 != nil:
		return nil, errors.New("the event has text and base64: want one of them")
	case e.Text != nil:
		return []byte(*e.Text), nil
	case e.Base64 != nil:
		data, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(string(*e.Base64)), ""))
		if err != nil {
			return nil, fmt.Errorf("event.base64: %w", err)
		}
		return data, nil
	case e.Bytes > 0:
		return nil, ErrNoData
	}
	return nil, nil
}

const byteOrderMark = "\ufeff"

// Read finds the Capture among the documents of a file.
func Read(data []byte) (*Capture, error) {
	// Strip byte order marks at the start of a line, which appear when files are concatenated.
	docs := yaml.NewDecoder(bytes.NewReader(bytes.ReplaceAll(data, []byte("\n"+byteOrderMark), []byte("\n"))))
	var found *Capture
	for {
		var doc yaml.Node
		err := docs.Decode(&doc)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		var is struct{ Kind string }
		if doc.Decode(&is) != nil || is.Kind != sequence.CaptureKind {
			continue
		}
		if found != nil {
			return nil, errors.New("there are two documents of the kind Capture: want one")
		}
		found = new(Capture)
		if err := doc.Decode(found); err != nil {
			return nil, err
		}
	}
	if found == nil {
		return nil, errors.New(`there is no document of the kind Capture: "sidestep capture ID" writes files that have one`)
	}
	return found, found.validate()
}

// validate reports all faults of the Capture.
func (c *Capture) validate() error {
	var errs []error
	for _, name := range []string{"id", "source", "type"} {
		if c.Event.Attributes[name] == "" {
			errs = append(errs, fmt.Errorf("event.attributes.%s is required", name))
		}
	}
	if !isFullName(c.Enters.Channel) {
		errs = append(errs, fmt.Errorf("enters.channel is %q: want NAMESPACE/NAME", c.Enters.Channel))
	}
	if s := c.Enters.Subscription; s != "" && !isFullName(s) {
		errs = append(errs, fmt.Errorf("enters.subscription is %q: want NAMESPACE/NAME", s))
	}
	for _, of := range []struct {
		name   string
		fields map[string]any
	}{{"event", c.Event.Unknown}, {"enters", c.Enters.Unknown}} {
		for _, field := range slices.Sorted(maps.Keys(of.fields)) {
			errs = append(errs, fmt.Errorf("%s.%s is no field", of.name, field))
		}
	}
	if _, err := c.Event.Data(); err != nil && !errors.Is(err, ErrNoData) {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func isFullName(s string) bool {
	namespace, name, ok := strings.Cut(s, "/")
	return ok && namespace != "" && name != "" && !strings.Contains(name, "/")
}
