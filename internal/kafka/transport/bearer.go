package transport

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/segmentio/kafka-go/sasl"
)

// bearer logs in with a token (RFC 7628, KIP-255).
type bearer struct {
	login *Login

	mu     sync.Mutex
	token  string // cached token from TokenURL
	until  time.Time
	reused bool // the cached token was used for more than one login
}

func (m *bearer) Name() string { return mechanismBearer }

func (m *bearer) Start(ctx context.Context) (sasl.StateMachine, []byte, error) {
	token, err := m.current(ctx)
	if err != nil {
		return nil, nil, err
	}
	return m, m.response(token), nil
}

// Next handles the broker's response, which is empty on success and otherwise gives the reason for the rejection.
func (m *bearer) Next(_ context.Context, challenge []byte) (bool, []byte, error) {
	if len(challenge) > 0 {
		return false, nil, fmt.Errorf("the broker refuses the token: %s", challenge)
	}
	return true, nil, nil
}

// drop discards the cached token after the broker has rejected it, and reports whether to retry the login. A retry helps if the token had
// been used before, because it may have expired or been revoked since. It does not help if the token was fresh.
func (m *bearer) drop(shown []byte) bool {
	if m == nil || m.login.TokenURL == "" {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !bytes.Equal(shown, m.response(m.token)) {
		return true // retry, because the cache already holds a newer token
	}
	m.until = time.Time{}
	return m.reused
}

func (m *bearer) response(token string) []byte {
	pairs := append([]string{"auth=Bearer " + token}, m.login.Extensions...)
	return []byte("n,,\x01" + strings.Join(pairs, "\x01") + "\x01\x01")
}

func (m *bearer) current(ctx context.Context) (string, error) {
	if m.login.TokenFile != "" {
		return secretIn("token", m.login.TokenFile)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Now().Before(m.until) {
		m.reused = true
		return m.token, nil
	}
	token, lifetime, err := m.login.fetchToken(ctx)
	if err != nil {
		return "", fmt.Errorf("get a token from %s: %w", m.login.TokenURL, err)
	}
	m.token, m.until, m.reused = token, time.Now().Add(lifetime*4/5), false
	return token, nil
}

// maxTokenResponse limits the size of the token endpoint's response, in bytes.
const maxTokenResponse = 1 << 20

// fetchToken requests a token with the client credentials grant (RFC 6749, section 4.4).
func (l *Login) fetchToken(ctx context.Context) (token string, lifetime time.Duration, err error) {
	id, err := secretIn("client's id", l.UserFile)
	if err != nil {
		return "", 0, err
	}
	secret, err := secretIn("client's secret", l.PasswordFile)
	if err != nil {
		return "", 0, err
	}
	form := url.Values{"grant_type": {"client_credentials"}}
	if len(l.Scopes) > 0 {
		form.Set("scope", strings.Join(l.Scopes, " "))
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, l.TokenURL, strings.NewReader(form.Encode()))
	if err != nil {
		return "", 0, err
	}
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Accept", "application/json")
	r.SetBasicAuth(url.QueryEscape(id), url.QueryEscape(secret))
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		return "", 0, err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(io.LimitReader(answer.Body, maxTokenResponse))
	if err != nil {
		return "", 0, err
	}
	var result struct {
		Token   string  `json:"access_token"`
		Expires float64 `json:"expires_in"`
		Error   string  `json:"error"`
		Why     string  `json:"error_description"`
	}
	_ = json.Unmarshal(body, &result)
	if answer.StatusCode != http.StatusOK {
		return "", 0, fmt.Errorf("%s %s %s", answer.Status, result.Error, result.Why)
	}
	if result.Token == "" {
		return "", 0, errors.New("there is no access_token in the answer")
	}
	return result.Token, time.Duration(result.Expires * float64(time.Second)), nil
}
