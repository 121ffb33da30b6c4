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

// Early controls whether a step may start receiving a large event while the previous step is still writing it. That is unsafe behind a
// proxy. If the previous step fails, we reset the connection, but a proxy passes the reset on as a normal close. Some servers then accept
// the truncated body.
type Early uint8

// The values of Early.
const (
	EarlyAlways Early = iota // the default
	EarlyInPod               // stream only from the sidecar in the step's own pod, because other traffic passes a proxy
	EarlyNever
)

// Policy is a subscription's decoded delivery spec. The zero value means a single attempt.
type Policy struct {
	// Retry is how many attempts may follow the first. A step without a delivery spec gets the
	// setting dispatch.retry: see sequence/manifest/config.go.
	Retry int
	// Timeout limits one attempt; 0 means channel.Config.AttemptTimeout.
	Timeout time.Duration
	Backoff Backoff
	// Delay is the pause before the first retry. 0 means DefaultDelay, and NoDelay disables pauses.
	Delay time.Duration
	// MaxDelay caps the backoff, before jitter and Retry-After. If it is 0, the default backoff is capped at MaxDefaultPause, and a
	// backoff from an explicit Delay is uncapped.
	MaxDelay time.Duration `json:",omitempty"`
	// RetryAfterMax caps the Retry-After of a 429 or 503. If it is nil or points to 0, Retry-After is ignored.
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
	// CACerts holds optional PEM certificates to trust in addition to the system roots.
	CACerts string
	// Audience and Identity select the request's bearer token: whom it is for, and whom it authenticates. If either is "", no token is
	// sent. See Config.Token.
	Audience, Identity string
	// Reference makes the target receive a download URL instead of the data, for payloads stored outside the log.
	Reference bool
	// HTTPLink is for a step that receives a download URL in place of large data (see Reference). Our sidecar normally gives the steps in
	// its pod a file:// URL. With HTTPLink, the step always gets an HTTP URL.
	HTTPLink bool `json:",omitempty"`
	// Early says whether this step may start receiving a large event while the previous step is still writing it.
	Early Early `json:",omitempty"`
	// MaxInFlight limits the events in flight to this step, across all users of the same Client. 0 means as many as the step can
	// handle.
	MaxInFlight int `json:",omitempty"`
	// MaxInFlightPerPod limits the events in flight to each pod of Config.Replicas. For a Knative Service the limit is not applied, and
	// PerPodIgnored is set: holding events back would hide the demand from the autoscaler.
	MaxInFlightPerPod int  `json:",omitempty"`
	PerPodIgnored     bool `json:",omitempty"`
	// Rate limits the events per second, across all users of the same Client. 0 means no limit.
	Rate float64 `json:",omitempty"`
	// LimitKey gives steps on the same host and port separate limits. Only targets with the same key share MaxInFlight and Rate.
	LimitKey string `json:",omitempty"`
	// Service ("namespace/name") is set if a Service lists servers besides the URL's host. Only targets that name the Service are spread
	// over those servers, so that nobody's list can divert the calls that others make to that host.
	Service string `json:",omitempty"`
	// LimitOf ("namespace/name") is the Service that MaxInFlight belongs to, if an edit can change that Service's URL.
	LimitOf string `json:",omitempty"`
	// PerKey sets separate limits for each value of an event attribute, such as a customer ID. Request.Ticket enforces them.
	PerKey KeyLimit `json:",omitzero"`
	// IDPerLink appends part of the callback URL's key to the event's id. It is for targets, such as a JobSink, that ignore an id they have
	// already seen. When a job has failed, we resend the event with a new callback URL, and the new id makes the target run it again. An
	// ordinary retry keeps its URL and id, so it starts no second job.
	IDPerLink bool `json:",omitempty"`
	// NoKey omits the Idempotency-Key header.
	NoKey bool `json:",omitempty"`
	// Wake is the URL path to GET in order to start a server that has scaled to zero, before an event needs it. A Knative Service needs no
	// path. NoWake turns waking off.
	Wake string `json:",omitempty"`
}

// KeyLimit applies MaxInFlight and Rate separately to each value of the event attribute By. An empty By disables it.
type KeyLimit struct {
	By          string
	MaxInFlight int     `json:",omitempty"`
	Rate        float64 `json:",omitempty"`
}

// Limited reports whether the target has a limit of any kind.
func (t *Target) Limited() bool {
	return t.MaxInFlight > 0 || t.MaxInFlightPerPod > 0 || t.Rate > 0 || t.PerKey.By != ""
}
