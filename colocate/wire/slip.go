package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/filter/plain"
)

// Slip is a routing slip. A dispatcher signs it and sends it with an event, to tell a pod's sidecar which steps to run, in order.
type Slip struct {
	// Pod is the id that the target pod gave in its Handshake. Any other pod refuses to run the steps.
	Pod string
	// Namespace is the pod's namespace.
	Namespace string
	// Expires is when the Slip stops being valid, in whole seconds. It defaults to the time of signing plus Lifetime.
	Expires time.Time
	// Entering asks the sidecar to send back the last step's input along with its answer. The dispatcher needs that input as the dead
	// letter, in case it cannot deliver the answer. If the input exceeds MaxEntering, the sidecar stops before the last step.
	//
	// With only one step to run, the dispatcher already has the input, so the sidecar omits it.
	Entering bool
	// Discard means that the last step's answer is not needed, and is not sent back.
	Discard bool
	// Choose makes the sidecar route by filter instead of in list order. After each answer, it runs a step whose Step.If matches that
	// answer, or stops if there is none. No step runs twice. Set Choose only if the sidecar announced Handshake.Chooses.
	Choose bool
	// Steps has between 1 and MaxSteps entries, with distinct UIDs.
	Steps []Step
}

// Step tells the sidecar how to call one step. The sidecar uses egress.Client for the call, and sets "Prefer: reply".
type Step struct {
	// UID of the Subscription.
	UID string
	// Port is the step's port on the pod's loopback address.
	Port uint16
	// Path of the request, with the query if there is one; begins with "/".
	Path string
	// Host is sent as the Host header. It defaults to the loopback address.
	Host string
	// Namespace is the Subscription's namespace. If not empty, it is sent as the Kn-Namespace header.
	Namespace string
	// Authorization, if not empty, is sent as the Authorization header. It is a secret.
	Authorization string
	// Timeout limits the attempt. If zero, the sidecar's default of 10 min applies.
	Timeout time.Duration
	// Reference applies when the event's data is on disk. The step then gets the file's URL, instead of the data in the request body. The
	// step may answer with a file too.
	Reference bool
	// HTTPLink gives the step a loopback http URL for the payload, instead of a file URL. The sidecar must announce Handshake.HTTPLinks.
	HTTPLink bool
	// TLS is true if the step's address is https. A dispatcher sets it only if its own connection to the sidecar uses TLS too.
	TLS bool
	// Format is the content mode in which the event is sent.
	Format egress.Format
	// If is the step's filter: the previous step's answer must match these conditions. It is allowed only with Slip.Choose.
	If []plain.Condition
}

// Size limits of a slip's fields, in bytes.
const (
	maxName          = 253
	maxHost          = 261 // a DNS name and a port
	maxPath          = 4 << 10
	maxAuthorization = 16 << 10
)

// ErrSlip means that a Slip is malformed, or that one of its fields exceeds a limit.
var ErrSlip = errors.New("invalid slip")

// Flag bits of an encoded Slip. The parser rejects unknown flags, because a flag might be a restriction that must not be ignored.
const (
	flagEntering = 1 << iota
	flagDiscard
	flagChoose
	slipFlags = flagEntering | flagDiscard | flagChoose

	flagReference  = 1
	flagStructured = 2
	flagTLS        = 4
	flagHTTPLink   = 8
	stepFlags      = flagReference | flagStructured | flagTLS | flagHTTPLink

	flagNot = 1 << 6 // ORed into a condition's kind to negate the condition
)

func (s *Slip) validate() error {
	switch {
	case !printable(s.Pod, 1, maxName):
		return fmt.Errorf("%w: pod %.32q", ErrSlip, s.Pod)
	case !printable(s.Namespace, 0, maxName):
		return fmt.Errorf("%w: namespace %.32q", ErrSlip, s.Namespace)
	case len(s.Steps) == 0 || len(s.Steps) > MaxSteps:
		return fmt.Errorf("%w: %d steps, want 1 to %d", ErrSlip, len(s.Steps), MaxSteps)
	case s.Choose && (s.Entering || s.Discard):
		return fmt.Errorf("%w: which step is the last one is not known", ErrSlip)
	}
	for i := range s.Steps {
		if !s.Choose && len(s.Steps[i].If) > 0 {
			return fmt.Errorf("%w: conditions of step %d, which follows in any case", ErrSlip, i)
		}
		if field := s.Steps[i].wrong(); field != "" {
			return fmt.Errorf("%w: %s of step %d", ErrSlip, field, i)
		}
		for j := range i {
			if s.Steps[i].UID == s.Steps[j].UID {
				return fmt.Errorf("%w: steps %d and %d are the same", ErrSlip, j, i)
			}
		}
	}
	return nil
}

// wrong returns the name of the first invalid field, or "" if all are valid.
func (s *Step) wrong() string {
	switch {
	case !printable(s.UID, 1, maxName):
		return "UID"
	case s.Port == 0:
		return "port"
	case !printable(s.Path, 1, maxPath) || s.Path[0] != '/' || hasFragment(s.Path):
		return "path"
	case !printable(s.Host, 0, maxHost):
		return "host"
	case !printable(s.Namespace, 0, maxName):
		return "namespace"
	case !text(s.Authorization, maxAuthorization):
		return "authorization"
	case s.Timeout < 0 || s.Timeout > MaxTimeout:
		return "timeout"
	case s.Format > egress.Structured:
		return "format"
	case len(s.If) > plain.MaxConditions:
		return "conditions"
	}
	for i := range s.If {
		if c := &s.If[i]; c.Kind >= plain.Kinds || len(c.Name) > plain.MaxBytes || len(c.Value) > plain.MaxBytes {
			return "conditions"
		}
	}
	return ""
}

// printable reports whether s is printable ASCII without spaces, with a length in [least, most]. Such a string is safe to put
// into an HTTP request line or header.
func printable(s string, least, most int) bool {
	if len(s) < least || len(s) > most {
		return false
	}
	for i := range len(s) {
		if s[i] <= ' ' || s[i] >= 0x7f {
			return false
		}
	}
	return true
}

// text reports whether s has an allowed length and is printable ASCII without leading or trailing spaces.
func text(s string, most int) bool {
	if len(s) > most || (s != "" && (s[0] == ' ' || s[len(s)-1] == ' ')) {
		return false
	}
	for i := range len(s) {
		if s[i] < ' ' || s[i] >= 0x7f {
			return false
		}
	}
	return true
}

// IsStepName reports whether name can identify a step in a URL path. It must be a single segment that needs no escaping and
// cannot collide with the sidecar's own paths.
func IsStepName(name string) bool {
	if name == "" || name[0] == '.' || len(name) > 63 {
		return false
	}
	for i := range len(name) {
		c := name[i]
		if (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && c != '-' && c != '_' && c != '.' {
			return false
		}
	}
	return true
}

func hasFragment(path string) bool {
	for i := range len(path) {
		if path[i] == '#' {
			return true
		}
	}
	return false
}

// append appends the signed part of the slip to dst. Strings are length-prefixed, and numbers are uvarints.
func (s *Slip) append(dst []byte) []byte {
	str := func(v string) { dst = append(binary.AppendUvarint(dst, uint64(len(v))), v...) }
	num := func(v uint64) { dst = binary.AppendUvarint(dst, v) }
	str(s.Pod)
	str(s.Namespace)
	num(uint64(max(s.Expires.Unix(), 0)))
	num(flag(s.Entering, flagEntering) | flag(s.Discard, flagDiscard) | flag(s.Choose, flagChoose))
	num(uint64(len(s.Steps)))
	for i := range s.Steps {
		p := &s.Steps[i]
		str(p.UID)
		num(uint64(p.Port))
		str(p.Path)
		str(p.Host)
		str(p.Namespace)
		str(p.Authorization)
		num(uint64(p.Timeout.Microseconds()))
		num(flag(p.Reference, flagReference) | flag(p.Format == egress.Structured, flagStructured) | flag(p.TLS, flagTLS) | flag(p.HTTPLink, flagHTTPLink))
		if !s.Choose {
			continue
		}
		num(uint64(len(p.If)))
		for _, c := range p.If {
			str(c.Name)
			num(uint64(c.Kind) | flag(c.Not, flagNot))
			str(c.Value)
		}
	}
	return dst
}

func flag(on bool, bit uint64) uint64 {
	if on {
		return bit
	}
	return 0
}

// parseSlip decodes the output of Slip.append. The slip's strings are substrings of b.
func parseSlip(b string) (*Slip, error) {
	r := reader{b: b}
	s := &Slip{Pod: r.str(maxName), Namespace: r.str(maxName)}
	s.Expires = time.Unix(int64(r.num(1<<40)), 0)
	f := r.num(slipFlags)
	s.Entering, s.Discard, s.Choose = f&flagEntering != 0, f&flagDiscard != 0, f&flagChoose != 0
	n := int(r.num(MaxSteps))
	if !r.bad {
		s.Steps = make([]Step, 0, n)
	}
	for range n {
		if r.bad {
			break
		}
		p := Step{
			UID: r.str(maxName), Port: uint16(r.num(1<<16 - 1)), Path: r.str(maxPath), Host: r.str(maxHost),
			Namespace: r.str(maxName), Authorization: r.str(maxAuthorization),
			Timeout: time.Duration(r.num(uint64(MaxTimeout/time.Microsecond))) * time.Microsecond,
		}
		f := r.num(stepFlags)
		p.Reference, p.TLS, p.HTTPLink = f&flagReference != 0, f&flagTLS != 0, f&flagHTTPLink != 0
		if f&flagStructured != 0 {
			p.Format = egress.Structured
		}
		if s.Choose {
			p.If = r.conditions()
		}
		s.Steps = append(s.Steps, p)
	}
	if r.bad || r.b != "" {
		return nil, fmt.Errorf("%w: malformed", ErrSlip)
	}
	if err := s.validate(); err != nil {
		return nil, err
	}
	return s, nil
}

func (r *reader) conditions() (all []plain.Condition) {
	for range r.num(plain.MaxConditions) {
		c := plain.Condition{Name: r.str(plain.MaxBytes)}
		kind := r.num(flagNot | uint64(plain.Kinds-1))
		c.Kind, c.Not, c.Value = plain.Kind(kind&^uint64(flagNot)), kind&flagNot != 0, r.str(plain.MaxBytes)
		all = append(all, c)
	}
	return all
}

// reader decodes strings and numbers from b, and sets bad on malformed input.
type reader struct {
	b   string
	bad bool
}

func (r *reader) num(most uint64) uint64 {
	var v uint64
	for i := 0; i < len(r.b) && i < binary.MaxVarintLen64; i++ {
		c := r.b[i]
		v |= uint64(c&0x7f) << (7 * i)
		if c < 0x80 {
			r.b = r.b[i+1:]
			if v > most {
				r.bad = true
				return 0
			}
			return v
		}
	}
	r.bad = true
	return 0
}

func (r *reader) str(most int) string {
	n := int(r.num(uint64(most)))
	if r.bad || n > len(r.b) {
		r.bad = true
		return ""
	}
	s := r.b[:n]
	r.b = r.b[n:]
	return s
}
