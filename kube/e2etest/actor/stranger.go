package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// attempt describes a request that a test wants sent from this pod.
type attempt struct {
	Method string            `json:"method"`
	URL    string            `json:"url"` // HTTP URL, or a store's nats: (plain) or tls: URL
	Header map[string]string `json:"header"`
	Body   string            `json:"body"`
	CA     string            `json:"ca"` // trusted certificates for HTTPS, in PEM

	User     string `json:"user"` // login name for a store
	Password string `json:"password"`
}

// outcome is the result of an attempt.
type outcome struct {
	Reached bool   `json:"reached"` // the TCP connection was accepted
	Status  int    `json:"status"`
	Text    string `json:"text"` // the answer, or the error
}

// attemptTimeout bounds an attempt, which would otherwise hang when a NetworkPolicy drops its packets.
const attemptTimeout = 10 * time.Second

// stranger sends the request described in the body from this pod, and responds with the outcome.
func stranger(w http.ResponseWriter, r *http.Request) {
	var a attempt
	if err := json.NewDecoder(r.Body).Decode(&a); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), attemptTimeout)
	defer cancel()
	var o outcome
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, address)
		o.Reached = o.Reached || err == nil
		return c, err
	}
	var err error
	if strings.HasPrefix(a.URL, "http") {
		o.Status, o.Text, err = a.http(ctx, dial)
	} else {
		o.Text, err = a.store(ctx, dial)
	}
	if err != nil {
		o.Text = err.Error()
	}
	answer(w, o)
}

type dialer func(ctx context.Context, network, address string) (net.Conn, error)

func (a *attempt) http(ctx context.Context, dial dialer) (status int, text string, err error) {
	r, err := http.NewRequestWithContext(ctx, a.Method, a.URL, strings.NewReader(a.Body))
	if err != nil {
		return 0, "", err
	}
	for name, v := range a.Header {
		r.Header.Set(name, v)
	}
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM([]byte(a.CA))
	t := &http.Transport{DialContext: dial, TLSClientConfig: &tls.Config{RootCAs: trusted}}
	defer t.CloseIdleConnections()
	res, err := t.RoundTrip(r)
	if err != nil {
		return 0, "", err
	}
	defer res.Body.Close()
	b, err := io.ReadAll(io.LimitReader(res.Body, 64<<10))
	return res.StatusCode, string(b), err
}

// store logs in to a NATS server and returns its reply, which is PONG on success.
func (a *attempt) store(ctx context.Context, dial dialer) (string, error) {
	u, err := url.Parse(a.URL)
	if err != nil {
		return "", err
	}
	c, err := dial(ctx, "tcp", u.Host)
	if err != nil {
		return "", err
	}
	defer c.Close()
	end, _ := ctx.Deadline()
	_ = c.SetDeadline(end)
	if _, err := bufio.NewReaderSize(c, 64<<10).ReadString('\n'); err != nil { // skip the server's greeting
		return "", err
	}
	if u.Scheme == "tls" {
		c = tls.Client(c, &tls.Config{InsecureSkipVerify: true}) // the test is about the store's access control, not its identity
	}
	login, err := json.Marshal(map[string]any{"verbose": false, "user": a.User, "pass": a.Password})
	if err != nil {
		return "", err
	}
	if _, err := fmt.Fprintf(c, "CONNECT %s\r\nPING\r\n", login); err != nil {
		return "", err
	}
	line, err := bufio.NewReader(c).ReadString('\n')
	if errors.Is(err, io.EOF) {
		err = errors.New("the connection was closed")
	}
	return strings.TrimSpace(line), err
}
