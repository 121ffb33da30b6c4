package limits

import (
	"encoding/base64"
	"encoding/json"
	"net/url"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// Rule is the rate and concurrency that a limit allows each key. 0 means unlimited.
type Rule struct {
	Rate        float64 `json:"rate,omitempty"`
	MaxInFlight int     `json:"maxInFlight,omitempty"`
}

// and combines two rules, taking the stricter value of each field.
func (r Rule) and(other Rule) Rule {
	return Rule{stricter(r.Rate, other.Rate), stricter(r.MaxInFlight, other.MaxInFlight)}
}

func stricter[N int | float64](a, b N) N {
	if a == 0 || b == 0 {
		return a + b
	}
	return min(a, b)
}

// Name identifies a limit. A workflow's limit sets Namespace and Declared, and a Service's limit sets the other fields.
type Name struct {
	Namespace string `json:"namespace,omitempty"`
	Declared  string `json:"name,omitempty"` // the name that workflow tasks give the limit

	Server  string `json:"server,omitempty"`
	Service string `json:"service,omitempty"` // see egress.Target.LimitKey
	By      string `json:"by,omitempty"`
}

// Queue identifies the queue in which the calls for one key of one limit wait. Its JSON is a stored format.
type Queue struct {
	Name
	Key string `json:"key,omitempty"`
	// Caller is the namespace that makes the call; several namespaces may call one Service. The Limiter can track only so many keys, and
	// counts a new key against this namespace.
	Caller string `json:"-"`
	// Rule is a copy of the limit's settings. It applies if the limit is no longer configured, as when a run follows an older workflow
	// definition.
	Rule
	// Paused is the time until which the key may make no calls, as known when this Queue was stored.
	Paused time.Time `json:"paused,omitzero"`
}

// OfTarget returns the limit of the Service t. The Name is zero if t is nil or has no limit.
func OfTarget(t *egress.Target) (Name, Rule) {
	if t == nil || !t.Limited() {
		return Name{}, Rule{}
	}
	name := Name{Service: t.LimitKey, By: t.PerKey.By}
	if u, err := url.Parse(t.URL); err == nil {
		name.Server = strings.TrimSuffix(strings.TrimSuffix(u.Host, ":80"), ":443")
	}
	return name, Rule{t.Rate, t.MaxInFlight}.and(Rule{t.PerKey.Rate, t.PerKey.MaxInFlight})
}

// QueueAt returns the queue for sending e to the limited Service t. caller is the sending namespace.
func QueueAt(caller string, t *egress.Target, e *event.Event) Queue {
	name, _ := OfTarget(t)
	key := e.Get(name.By)
	switch name.By {
	case "id":
		key = e.ID
	case "source":
		key = e.Source
	case "type":
		key = e.Type
	case "datacontenttype":
		key = e.DataContentType
	}
	if whole, fraction, _ := strings.Cut(key, "."); fraction != "" && strings.Trim(fraction, "0") == "" && isInteger(whole) {
		key = whole // treat 1042.0 as 1042, because an attribute does not record whether it was a number
	}
	return Queue{Name: name, Key: notation.LimitKey(key), Caller: caller}
}

func isInteger(text string) bool {
	digits := strings.TrimPrefix(text, "-")
	return digits != "" && strings.Trim(digits, "0123456789") == ""
}

// Encode serializes queues, including their current pauses, as a header value.
func (lim *Limiter) Encode(queues ...Queue) string {
	stored := make([]Queue, len(queues))
	for i, l := range queues {
		l.Paused = lim.PausedUntil(l)
		stored[i] = l
	}
	text, _ := json.Marshal(stored) // cannot fail for these values
	return base64.RawURLEncoding.EncodeToString(text)
}

// Decode reverses Encode. It returns nil for a malformed header.
func Decode(header string) (queues []Queue) {
	text, err := base64.RawURLEncoding.DecodeString(header)
	if err != nil || json.Unmarshal(text, &queues) != nil {
		return nil
	}
	return queues
}
