package workflows

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/trap"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// unsentError wraps a temporary error that prevented a call from being sent.
type unsentError struct{ error }

func (e unsentError) Unwrap() []error { return []error{e.error, egress.ErrNotSent} }

// tokenDelayedError is a temporary failure to get an access token. It holds the server's Retry-After, and how long the request was queued.
type tokenDelayedError struct {
	unsentError
	retryAfter, waited time.Duration
}

// failBefore fails a call whose request was never sent.
func (c *call) failBefore(why error) {
	c.result, c.outcome = egress.Result{Err: why, Busy: errors.Is(why, egress.ErrNoPlace)}, workflow.Outcome{}
	if delayed := (tokenDelayedError{}); errors.As(why, &delayed) {
		c.result.RetryAfter = delayed.retryAfter
		if c.result.Busy {
			c.result.Waited = delayed.waited
		}
	}
}

// resolve computes a request's credentials from the current values of its secrets.
func (c *call) resolve(ctx context.Context, credentials *workflow.Credentials) (access *workflow.Access, err error) {
	secrets := map[string]map[string]string{}
	for _, name := range credentials.Secrets() {
		if secrets[name], err = c.secret(ctx, name); err != nil {
			return nil, err
		}
	}
	for name, keys := range secrets {
		for key, value := range keys {
			if value == "" {
				c.logTrap(trap.EmptySecret, fmt.Sprintf("the task %s reads the secret %s, whose key %s is empty: give that key a value", c.effect.Task, name, key))
			}
		}
	}
	c.compute(func() { access, err = credentials.Resolve(secrets, c.rt.now) })
	return access, err
}

func (c *call) secret(ctx context.Context, name string) (map[string]string, error) {
	newest, err := c.rt.program(c.step.Workflow.Definition)
	switch {
	case err != nil:
		return nil, workflow.ConfigurationError("%v", err)
	case !slices.Contains(newest.Secrets, name): // an older run asks for a secret that has since been removed
		return nil, workflow.SecretError("the workflow no longer has the secret %s in use.secrets", name)
	case c.rt.Secrets == nil:
		return nil, workflow.SecretError("the secret %s is not granted: this process has no secrets; give it a folder of them with --secrets", name)
	}
	keys, err := c.rt.Secrets(ctx, c.step.Channel.Namespace, strings.ToLower(name))
	switch {
	case errors.Is(err, flow.ErrSecretsAway), ctx.Err() != nil:
		return nil, unsentError{errors.Join(err, ctx.Err())}
	case err != nil:
		return nil, workflow.SecretError("the secret %s is not granted: %v", name, err)
	}
	trimmed := make(map[string]string, len(keys))
	for key, value := range keys {
		trimmed[key] = notation.Secret(value)
	}
	return trimmed, nil
}

// tokens caches the access tokens of workflows. Concurrent calls that need the same token share one request.
type tokens struct {
	mu      sync.Mutex
	fetches cache[tokenName, tokenFetch]
}

type tokenName struct {
	namespace, uid string
	login          [sha256.Size]byte
}

// usualToken is the size that the cache assumes for a token, in bytes.
const usualToken = 4 << 10

// tokenFetch is one request for a token. Its other fields are set when done is closed.
type tokenFetch struct {
	done chan struct{}

	token   string
	renewAt time.Time
	err     error // if both err and token are empty, the fetching call was cancelled
}

// fetch lets concurrent calls share one request for an access token. It returns a request that is in flight, a finished one (isDone), or a
// new one that the caller must send (isNew). To avoid a token that the server has rejected, pass it as "refused".
func (t *tokens) fetch(name tokenName, refused string) (f *tokenFetch, isNew, isDone bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f = t.fetches.get(name); f != nil {
		select {
		case <-f.done:
			if f.token != refused && time.Now().Before(f.renewAt) {
				return f, false, true
			}
		default:
			return f, false, false
		}
	}
	f = &tokenFetch{done: make(chan struct{})}
	t.fetches.put(name.namespace, name, f, usualToken)
	return f, true, false
}

// token returns an access token, and whether it came from the cache (isOld). If the server has just rejected a token, pass it as "refused"
// to get a different one.
func (c *call) token(ctx context.Context, access *workflow.Access, refused string) (token string, isOld bool, err error) {
	for ctx.Err() == nil {
		f, isNew, isDone := c.rt.tokens.fetch(tokenName{c.step.Channel.Namespace, c.step.UID, access.Identity()}, refused)
		if isNew {
			c.fetchToken(ctx, access, f)
		}
		select {
		case <-f.done:
			if f.token != "" || f.err != nil {
				return f.token, isDone, f.err
			}
		case <-ctx.Done():
		}
	}
	return "", false, unsentError{ctx.Err()}
}

func (c *call) fetchToken(ctx context.Context, access *workflow.Access, f *tokenFetch) {
	defer close(f.done)
	asked := time.Now()
	token, err := access.FetchToken(func(r *workflow.Request) (*workflow.Outcome, error) { return c.askAuthority(ctx, access, r) })
	if issuer, isOther := access.OtherIssuer(); isOther {
		c.logTrap(trap.OtherIssuer, trap.OtherIssuerText(c.effect.Task, issuer))
	}
	if err == nil {
		f.token, f.renewAt = token.Text, asked.Add(token.UseFor)
	} else if ctx.Err() == nil {
		f.err = err
	}
}

// maxAuthorityAnswer limits an authorization server's response. It is small enough to need no memory reservation.
const maxAuthorityAnswer = 64 << 10

// askAuthority sends a discovery or token request to an authorization server. The usual host restrictions apply.
func (c *call) askAuthority(ctx context.Context, access *workflow.Access, r *workflow.Request) (*workflow.Outcome, error) {
	if err := checkHost(c.hosts, r.URL); err != nil {
		return nil, err
	}
	response, res := c.exchange(ctx, r, &egress.Call{MaxAnswer: maxAuthorityAnswer, Lane: c.step.UID + " token"})
	mayPass := egress.ServerGone(res) || errors.Is(res.Err, egress.ErrNoPlace) ||
		res.Status == http.StatusTooManyRequests || res.Status == http.StatusServiceUnavailable
	switch fault := (*workflow.Error)(nil); {
	case errors.As(res.Err, &fault):
		return nil, fault
	case errors.Is(res.Err, egress.ErrAnswerTooLarge):
		return nil, workflow.LimitError("the answer of %s is larger than %d KiB", workflow.ShownURL(r.URL), maxAuthorityAnswer>>10)
	case response != nil && !mayPass:
		return &workflow.Outcome{Status: res.Status, Message: workflow.Message{Data: response.Body}}, nil
	}
	err := fmt.Errorf("get a token from %s: %w", workflow.ShownURL(r.URL), masked(res.Err, &access.Mask))
	if mayPass {
		return nil, tokenDelayedError{unsentError{err}, res.RetryAfter, res.Waited}
	}
	return nil, err
}

// maskedError wraps an error, and replaces its message with one that has no secrets.
type maskedError struct {
	text string
	err  error
}

func (e maskedError) Error() string { return e.text }
func (e maskedError) Unwrap() error { return e.err }

// masked removes secrets from an error's message. It also cuts the message at the first quote, because parsers quote malformed
// input, which may contain part of a secret.
func masked(err error, mask *workflow.Mask) error {
	text, _, _ := strings.Cut(err.Error(), `"`)
	return maskedError{mask.Text(strings.TrimRight(text, " :=")), err}
}

// hide takes the secrets out of the result and the outcome.
func (c *call) hide(mask *workflow.Mask) {
	o, res := &c.outcome, &c.result
	if mask.IsEmpty() {
		return
	}
	c.compute(func() { mask.Answer(&o.Message) })
	header := make(map[string]string, len(o.Header))
	for name, value := range o.Header {
		header[mask.HeaderName(name)] = mask.Text(value)
	}
	o.Header = header
	switch {
	case res.Err == nil:
	case res.Status != 0:
		// Rebuild the error body from the masked data. The original may be cut in the middle of a secret, which masking would miss.
		res.Body = slices.Clone(o.Data[:min(len(o.Data), egress.MaxErrorBody)])
		// Mask errors from reading the response too, because they may quote an HTTP chunk or trailer.
		if _, isOurs := res.Err.(*workflow.Error); !isOurs && res.Status < http.StatusBadRequest {
			res.Err = masked(res.Err, mask)
		}
	default:
		res.Err = masked(mask.InError(res.Err), mask)
		res.Body = []byte(res.Err.Error())
	}
}
