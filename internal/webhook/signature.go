package webhook

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// Tolerance is how far a signature's timestamp may be from the current time. It matches the providers' own libraries.
const Tolerance = 5 * time.Minute

// maxSignatures limits the signatures checked per request. Providers send several while a secret is being rotated.
const maxSignatures = 16

// ErrMismatch means that the signature does not match the body and the secret.
var ErrMismatch = errors.New("the signature does not match: want one of the unchanged body, made with the webhook's secret")

// Signature is the signature parsed from a webhook request's headers.
type Signature struct {
	scheme string
	prefix string // prepended to the body for signing
	sums   [][]byte
	id     string // the delivery ID, if the scheme sends it in a header
	ping   bool
}

// Parse reads the signature from a request's headers and checks its age. Errors are safe to show to the sender.
func Parse(scheme string, header func(name string) string, now time.Time) (*Signature, error) {
	s := &Signature{scheme: scheme}
	var at, want string
	switch scheme {
	case GitHub:
		want, s.id = "the header X-Hub-Signature-256", header("X-GitHub-Delivery")
		s.ping = header("X-GitHub-Event") == "ping"
		s.add(header("X-Hub-Signature-256"), "sha256=", hex.DecodeString)
	case Slack:
		want, at = "the headers X-Slack-Signature and X-Slack-Request-Timestamp", header("X-Slack-Request-Timestamp")
		s.add(header("X-Slack-Signature"), "v0=", hex.DecodeString)
		s.prefix = "v0:" + at + ":"
	case Standard:
		family := "Webhook-"
		if header("Webhook-Signature") == "" {
			family = "Svix-"
		}
		want, at, s.id = "the headers webhook-id, webhook-timestamp and webhook-signature (v1)", header(family+"Timestamp"), header(family+"Id")
		for item := range strings.FieldsSeq(header(family + "Signature")) {
			s.add(item, "v1,", base64.StdEncoding.DecodeString)
		}
		s.prefix = s.id + "." + at + "."
	case Stripe:
		want = "the header Stripe-Signature, with t and v1"
		for item := range strings.SplitSeq(header("Stripe-Signature"), ",") {
			if t, isTime := strings.CutPrefix(item, "t="); isTime {
				at = t
			}
			s.add(item, "v1=", hex.DecodeString)
		}
		s.prefix = at + "."
	default:
		return nil, fmt.Errorf("this dispatcher cannot check signatures of the scheme %.40q", scheme)
	}
	seconds, err := strconv.ParseInt(at, 10, 48) // limit to 48 bits, so that time.Unix cannot overflow
	switch timed := scheme != GitHub; {
	case len(s.sums) == 0, timed && err != nil, scheme == Standard && s.id == "":
		return nil, errors.New("this workflow takes only signed webhooks: want " + want)
	case timed && now.Sub(time.Unix(seconds, 0)).Abs() > Tolerance:
		return nil, fmt.Errorf("the time of the signature is more than %v minutes from now", Tolerance.Minutes())
	}
	return s, nil
}

func (s *Signature) add(item, version string, decode func(string) ([]byte, error)) {
	if text, known := strings.CutPrefix(item, version); known && len(s.sums) < maxSignatures {
		if sum, err := decode(text); err == nil && len(sum) == sha256.Size {
			s.sums = append(s.sums, sum)
		}
	}
}

// Verify checks the signature of the raw body. Any error but ErrMismatch means an unusable secret. Errors never quote the secret.
func (s *Signature) Verify(keys map[string]string, body []byte) error {
	err := s.verifyWith(SecretKey, notation.Secret(keys[SecretKey]), body)
	if previous := notation.Secret(keys[PreviousKey]); strings.TrimSpace(previous) != "" && errors.Is(err, ErrMismatch) {
		return s.verifyWith(PreviousKey, previous, body)
	}
	return err
}

func (s *Signature) verifyWith(name, secret string, body []byte) (err error) {
	key := []byte(secret)
	if s.scheme == Standard {
		if key, err = base64.RawStdEncoding.DecodeString(strings.TrimRight(strings.TrimPrefix(secret, "whsec_"), "=")); err != nil {
			return fmt.Errorf("its key %q is not in base64: want whsec_..., as the provider shows it", name)
		}
	}
	if strings.TrimSpace(string(key)) == "" { // anyone could sign with a blank key
		return fmt.Errorf("its key %q is missing or empty", name)
	}
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(s.prefix))
	mac.Write(body)
	right := mac.Sum(nil)
	if !slices.ContainsFunc(s.sums, func(sum []byte) bool { return hmac.Equal(sum, right) }) {
		return ErrMismatch
	}
	return nil
}
