package webhook

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// The requests in testdata/signed.json were signed by the providers' own libraries, with this secret and timestamp.
var (
	secret   = "whsec_" + base64.StdEncoding.EncodeToString([]byte("only for tests"))
	signedAt = time.Unix(1767225600, 0)
)

type post struct {
	Scheme, Body, ID, Data string
	Header                 map[string]string
}

func signedPosts(t *testing.T) (all []post) {
	text, err := os.ReadFile("testdata/signed.json")
	if err = errors.Join(err, json.Unmarshal(text, &all)); err != nil {
		t.Fatal(err)
	}
	return all
}

// take replaces text in the headers, given as old/new pairs. It then parses, verifies and opens the request.
func (p post) take(secret string, age time.Duration, replace ...string) (Delivery, error) {
	s, err := Parse(p.Scheme, func(wanted string) string {
		for name, value := range p.Header {
			if strings.EqualFold(name, wanted) {
				return strings.NewReplacer(replace...).Replace(value)
			}
		}
		return ""
	}, signedAt.Add(age))
	if err == nil {
		err = s.Verify(map[string]string{SecretKey: secret}, []byte(p.Body))
	}
	if err != nil {
		return Delivery{}, err
	}
	return s.Open("application/x-www-form-urlencoded; charset=utf-8", []byte(p.Body))
}

func TestWhatProvidersHaveSignedIsTaken(t *testing.T) {
	twoSecrets := []string{"v1=", "v1=" + strings.Repeat("0", 64) + ",v1=", "v1,", "v1," + strings.Repeat("A", 43) + "= v1,"}
	for _, p := range signedPosts(t) {
		for _, replace := range [][]string{nil, twoSecrets} {
			if d, err := p.take(secret+"\n", Tolerance, replace...); err != nil || d.ID != p.ID || string(d.Data) != p.Data {
				t.Errorf("%+v: got %+v, %v", p, d, err)
			}
		}
	}
}

func TestParse_TakesTheHeadersOfSvix(t *testing.T) {
	all, renamed := signedPosts(t), map[string]string{}
	p := all[slices.IndexFunc(all, func(p post) bool { return p.Scheme == Standard })]
	for name, value := range p.Header {
		renamed[strings.Replace(strings.ToLower(name), "webhook-", "svix-", 1)] = value
	}
	p.Header = renamed
	if d, err := p.take(secret, 0); err != nil || d.ID != p.ID {
		t.Errorf("got %v, %v", d, err)
	}
}

func TestAllElseIsRefused(t *testing.T) {
	for _, p := range signedPosts(t) {
		refused := func(_ Delivery, err error) bool { return err != nil }
		for what, isRefused := range map[string]bool{
			"another secret":  refused(p.take("whsec_AAAA", 0)),
			"another body":    refused(post{Scheme: p.Scheme, Header: p.Header, Body: p.Body + " "}.take(secret, 0)),
			"no headers":      refused(post{Scheme: p.Scheme, Body: p.Body}.take(secret, 0)),
			"no scheme":       refused(post{Header: p.Header, Body: p.Body}.take(secret, 0)),
			"another version": refused(p.take(secret, 0, "v1", "v0", "v0", "v1", "sha256", "sha1")),
			"another id":      refused(p.take(secret, 0, "d-1", "d-2")) || p.Scheme != Standard,
			"another time":    refused(p.take(secret, 0, "1767225600", "1767225601")) || p.Scheme == GitHub,
			"an old time":     refused(p.take(secret, Tolerance+time.Second)) || p.Scheme == GitHub,
			"a future time":   refused(p.take(secret, -Tolerance-time.Second)) || p.Scheme == GitHub,
		} {
			if !isRefused {
				t.Errorf("%s: a post with %s is taken", p.Scheme, what)
			}
		}
		if _, err := p.take("\n", 0); err == nil || errors.Is(err, ErrMismatch) {
			t.Errorf("%s: an empty secret is used: %v", p.Scheme, err)
		}
	}
}

func TestTheSpecInADefinition(t *testing.T) {
	for metadata, want := range map[string]*Spec{
		`{"note": "sidestep.dev/webhook"}`:                             nil,
		`{"sidestep.dev/webhook": {"scheme": "slack", "secret": "s"}}`: {Slack, "s"},
		`{"sidestep.dev/webhook": null}`:                               {},
		`{"sidestep.dev/webhook": 1}`:                                  {},
	} {
		if got := In(`{"document": {"metadata": ` + metadata + `}}`); (got == nil) != (want == nil) || got != nil && *got != *want {
			t.Errorf("%s: got %v, want %v", metadata, got, want)
		}
	}
}

func TestABlankKeySignsNothing(t *testing.T) {
	s := &Signature{sums: [][]byte{hmac.New(sha256.New, []byte(" ")).Sum(nil)}}
	if err := s.Verify(map[string]string{SecretKey: "right", PreviousKey: " \n"}, nil); !errors.Is(err, ErrMismatch) {
		t.Errorf("with a blank previous key: got %v, want a mismatch", err)
	}
	if err := s.Verify(map[string]string{SecretKey: " \n"}, nil); err == nil || errors.Is(err, ErrMismatch) {
		t.Errorf("with a blank key: got %v, want an unusable secret", err)
	}
}
