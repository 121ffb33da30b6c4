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

// Rule is what a limit allows each key. 0 is any number.
type Rule struct {
	Rate        float64 `json:"rate,omitempty"`
	MaxInFlight int     `json:"maxInFlight,omitempty"`
}

// and returns the rule that keeps to both.
func (r Rule) and(other Rule) Rule {
	return Rule{stricter(r.Rate, other.Rate), stricter(r.MaxInFlight, other.MaxInFlight)}
}

func stricter[N int | float64](a, b N) N {
	if a == 0 || b == 0 {
		return a + b
	}
	return min(a, b)
}

// Name tells a limit from all others. It has the first two fields, or the others.
type Name struct {
	Namespace string `json:"namespace,omitempty"`
	Declared  string `json:"name,omitempty"` // by tasks

	Server  string `json:"server,omitempty"`
	Service string `json:"service,omitempty"` // see egress.Target.LimitKey
	By      string `json:"by,omitempty"`
}

// Queue is one key of a limit. Its JSON is a stored format.
type Queue struct {
	Name
	Key string `json:"key,omitempty"`
	// Caller is the namespace whose share of memory a new key takes. Several namespaces may call one Service.
	Caller string `json:"-"`
	// Rule counts if the table no longer has the limit, as for a run of a former definition.
	Rule
	// Paused is until when the key was paused as the call was stored.
	Paused time.Time `json:"paused,omitzero"`
}

// OfTarget returns the limit of a Service. The Name is zero if it has none, or t is nil.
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

// QueueAt returns the queue of a namespace's event at a Service with a limit.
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
		key = whole // 1042.0 is 1042. An attribute does not say whether it was a number.
	}
	return Queue{Name: name, Key: notation.LimitKey(key), Caller: caller}
}

func isInteger(text string) bool {
	digits := strings.TrimPrefix(text, "-")
	return digits != "" && strings.Trim(digits, "0123456789") == ""
}

// Encode returns queues as the text of a header, with their pauses.
func (lim *Limiter) Encode(queues ...Queue) string {
	stored := make([]Queue, len(queues))
	for i, l := range queues {
		l.Paused = lim.PausedUntil(l)
		stored[i] = l
	}
	text, _ := json.Marshal(stored) // it has no value that fails
	return base64.RawURLEncoding.EncodeToString(text)
}

// Decode undoes Encode. A damaged text has no queues.
func Decode(header string) (queues []Queue) {
	text, err := base64.RawURLEncoding.DecodeString(header)
	if err != nil || json.Unmarshal(text, &queues) != nil {
		return nil
	}
	return queues
}
