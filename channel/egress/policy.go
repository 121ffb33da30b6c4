package egress

import "time"

// Backoff is how the pause between attempts grows.
type Backoff uint8

// The policies of Knative's DeliverySpec.
const (
	Exponential Backoff = iota // delay, 2 * delay, 4 * delay ...; the default
	Linear                     // delay, 2 * delay, 3 * delay ...
)

// Format is the CloudEvents content mode in which an event is sent.
type Format uint8

// The formats of Knative's DeliverySpec.
const (
	Binary     Format = iota // the default
	Structured               // application/cloudevents+json
)

// Early says where a step may read a large answer while the step before still writes it. Such a request can break off,
// and a proxy turns the reset that says so into an ordinary close, which some servers take for the end of the body.
type Early uint8

// The values of Early.
const (
	EarlyAlways Early = iota // the default
	EarlyInPod               // only from the sidecar of its own pod: a proxy is in front of the step
	EarlyNever
)

// Policy is the delivery spec of a subscription, decoded. The zero value is
// one attempt.
type Policy struct {
	// Retry is how many attempts may follow the first. A step without a delivery spec gets the
	// setting dispatch.retry: see sequence/manifest/config.go.
	Retry int
	// Timeout limits one attempt; 0 means channel.Config.AttemptTimeout.
	Timeout time.Duration
	Backoff Backoff
	// Delay is the first pause; 0 means DefaultDelay, and NoDelay that there are no
	// pauses.
	Delay time.Duration
	// MaxDelay is the longest pause, apart from jitter and Retry-After. 0: MaxDefaultPause without a Delay, else any.
	MaxDelay time.Duration `json:",omitempty"`
	// RetryAfterMax caps a Retry-After that a 429 or 503 carries; nil
	// means that Retry-After is not looked at, as does a pointer to 0.
	RetryAfterMax *time.Duration
	Format        Format
	// NoJitter makes pauses the same each time, for simulated runs.
	NoJitter bool `json:"-"`
}

// Target is where an event is sent.
type Target struct {
	// URL is absolute, http or https.
	URL string
	// Host is sent as the Host header; "" means the URL's host.
	Host string
	// CACerts are PEM certificates trusted beside the system's; "" for none.
	CACerts string
	// Audience and Identity are passed to Config.Token: the token's audience, and the identity that
	// it proves. "" for a request without a token.
	Audience, Identity string
	// Reference: a payload that is not in the log is handed over as a URL to
	// fetch it from, and not by value.
	Reference bool
	// Early says where the target, as a step, may get the beginning of an event that is not complete yet.
	Early Early `json:",omitempty"`
	// MaxInFlight is the most events that the target is to be sent at a time, as a step. 0: as many
	// as it takes. All senders that use the same Client share the limit.
	MaxInFlight int `json:",omitempty"`
	// Rate is the most events a second, in the same way. 0: as many as it takes.
	Rate float64 `json:",omitempty"`
	// LimitKey sets steps of one server apart: only targets with the same host, port and key share the two limits.
	LimitKey string `json:",omitempty"`
	// PerKey has limits that hold for each value of an attribute. The Client's caller counts them: see Ticket.
	PerKey KeyLimit `json:",omitzero"`
	// IDPerLink: the target acts once for each source and id, as a JobSink does. An event's id therefore gets a
	// suffix from its link for a late answer, which a redrive after a failed wait changes and a retry does not.
	IDPerLink bool `json:",omitempty"`
	// NoKey: the target gets no Idempotency-Key.
	NoKey bool `json:",omitempty"`
}

// KeyLimit has Target's MaxInFlight and Rate for each value of the attribute By. Without By there is none.
type KeyLimit struct {
	By          string
	MaxInFlight int     `json:",omitempty"`
	Rate        float64 `json:",omitempty"`
}

// Limited reports whether the target has a limit of any kind.
func (t *Target) Limited() bool { return t.MaxInFlight > 0 || t.Rate > 0 || t.PerKey.By != "" }
