package historydb

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/gob"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

const dialTimeout = 5 * time.Second

// Client accesses the DB in the history pod over HTTPS.
type Client struct {
	address  string
	http     *http.Client
	maxBytes atomic.Int64
}

// NewClient returns a client for the pod at address (HOST:PORT). certificates is the directory with the TLS files.
func NewClient(address, certificates string) *Client {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		config, err := readTLS(certificates)
		if err != nil {
			return nil, err
		}
		return (&tls.Dialer{NetDialer: &net.Dialer{Timeout: dialTimeout}, Config: config}).DialContext(ctx, network, address)
	}
	transport := &http.Transport{DialTLSContext: dial, MaxIdleConnsPerHost: 8, IdleConnTimeout: podTimeout / 2}
	return &Client{address: address, http: &http.Client{Transport: transport, Timeout: podTimeout}}
}

func (c *Client) call(ctx context.Context, method string, in podRequest) (out podResponse, err error) {
	in.MaxBytes = c.maxBytes.Load()
	if err := c.exchange(ctx, method, &in, &out); err != nil {
		return podResponse{}, fmt.Errorf("the pod of history: %w", err)
	}
	if out.Failure != nil {
		return podResponse{}, out.Failure
	}
	return out, nil
}

func (c *Client) exchange(ctx context.Context, method string, in *podRequest, out *podResponse) error {
	var body bytes.Buffer
	if err := gob.NewEncoder(&body).Encode(in); err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+c.address+"/v1/"+method, &body)
	if err != nil {
		return err
	}
	res, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(res.Body, maxMessage))
	if err != nil {
		return err
	}
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %.200s", res.Status, bytes.TrimSpace(answer))
	}
	return gob.NewDecoder(bytes.NewReader(answer)).Decode(out)
}

// Write implements history.Store.
func (c *Client) Write(ctx context.Context, b *history.Batch) error {
	_, err := c.call(ctx, "write", podRequest{Batch: *b})
	return err
}

// List implements history.Store.
func (c *Client) List(ctx context.Context, q history.Query) ([]history.Summary, error) {
	out, err := c.call(ctx, "list", podRequest{Query: q})
	return out.List, err
}

// Run implements history.Store.
func (c *Client) Run(ctx context.Context, key history.Key) (*history.Run, error) {
	out, err := c.call(ctx, "run", podRequest{Key: key})
	return out.Run, err
}

// RunPage implements history.Store.
func (c *Client) RunPage(ctx context.Context, key history.Key, skip int) (*history.Run, error) {
	out, err := c.call(ctx, "run-page", podRequest{Key: key, Skip: skip})
	return out.Run, err
}

// Count implements history.Store.
func (c *Client) Count(ctx context.Context, q history.Query, by history.Grouping) ([]history.Count, error) {
	out, err := c.call(ctx, "count", podRequest{Query: q, Grouping: by})
	return out.Counts, err
}

// Forget implements history.Store.
func (c *Client) Forget(ctx context.Context, key history.Key) error {
	_, err := c.call(ctx, "forget", podRequest{Key: key})
	return err
}

// Extent implements history.Store.
func (c *Client) Extent(ctx context.Context, q history.Query) (history.Extent, error) {
	out, err := c.call(ctx, "extent", podRequest{Query: q})
	return out.Extent, err
}

// Sweep deletes runs that have expired or exceed the cap. If there are very many, it leaves some for the next time.
func (c *Client) Sweep(ctx context.Context) error {
	_, err := c.call(ctx, "sweep", podRequest{})
	return err
}

// SetMaxBytes changes the cap, from the next call on.
func (c *Client) SetMaxBytes(n int64) { c.maxBytes.Store(n) }

// Close closes the idle connections.
func (c *Client) Close() error {
	c.http.CloseIdleConnections()
	return nil
}
