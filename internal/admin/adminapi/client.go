package adminapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

// Client calls the admin server of one process.
type Client struct {
	// URL of the server, such as http://127.0.0.1:9090.
	URL string
	// HTTP makes the requests, and must have no response timeout. If nil, http.DefaultClient is used.
	HTTP *http.Client
	// Token is the caller's bearer token. It may be empty for a local process.
	Token string
}

// maxErrorBytes limits how much of an error response is read.
const maxErrorBytes = 256 << 10

// ErrBroken means that the dispatcher stopped, or the connection broke, during an action. Finished work is not rolled back, and
// another dispatcher can do the rest.
var ErrBroken = errors.New("the dispatcher ended before it was over: ask for the same again, and it goes on with what is left")

// Flows lists the steps chosen, in the order of their flows.
func (c *Client) Flows(ctx context.Context, choice Choice) ([]Step, error) {
	return list[Step](ctx, c, http.MethodGet, FlowsPath, choice.Query())
}

// DeadLetters lists stored dead letters, oldest first within each subscription. The "data" flag adds their attributes and data.
func (c *Client) DeadLetters(ctx context.Context, choice Choice, data bool) ([]DeadLetter, error) {
	q := choice.Query()
	if data {
		q.Set("data", "true")
	}
	return list[DeadLetter](ctx, c, http.MethodGet, DeadLettersPath, q)
}

// Redrive resends dead letters at the given rate, in events per second (0 means DefaultRate; see also Unlimited), stopping early
// if ctx ends. Each progress update goes to the report callback, which may be nil. Redrive returns the last Progress, plus an
// error if it did not finish.
func (c *Client) Redrive(ctx context.Context, choice Choice, rate float64, report func(Progress)) (Progress, error) {
	q := choice.Query()
	switch {
	case rate < 0:
		q.Set("rate", "unlimited")
	case rate > 0:
		q.Set("rate", strconv.FormatFloat(rate, 'g', -1, 64))
	}
	return c.follow(ctx, RedrivePath, q, report)
}

// Drop removes dead letters. See Redrive.
func (c *Client) Drop(ctx context.Context, choice Choice, report func(Progress)) (Progress, error) {
	return c.follow(ctx, DropPath, choice.Query(), report)
}

// Pause pauses the chosen steps, and returns the steps that are paused now.
func (c *Client) Pause(ctx context.Context, choice Choice) ([]Step, error) {
	return list[Step](ctx, c, http.MethodPost, PausePath, choice.Query())
}

// Resume resumes the chosen steps and returns them.
func (c *Client) Resume(ctx context.Context, choice Choice) ([]Step, error) {
	return list[Step](ctx, c, http.MethodPost, ResumePath, choice.Query())
}

// Objects returns the manifests that a standalone dispatcher loaded from files, with likely secrets masked. In a cluster the list is
// empty.
func (c *Client) Objects(ctx context.Context) ([]map[string]any, error) {
	return list[map[string]any](ctx, c, http.MethodGet, ObjectsPath, nil)
}

func (c *Client) follow(ctx context.Context, path string, q url.Values, report func(Progress)) (last Progress, err error) {
	began := false
	err = c.each(ctx, http.MethodPost, path, q, func(d *json.Decoder) error {
		began = true
		var p Progress
		if err := d.Decode(&p); err != nil {
			return err
		}
		if last = p; report != nil {
			report(p)
		}
		return nil
	})
	var notJSON *json.SyntaxError
	switch {
	case ctx.Err() != nil:
		err = context.Cause(ctx)
	case last.Ending, err == nil && !last.Over:
		err = ErrBroken
	case last.Error != "":
		err = errors.New(last.Error)
	case err != nil && began && !errors.As(err, &notJSON):
		err = fmt.Errorf("%w (%w)", ErrBroken, err)
	}
	return last, err
}

func list[T any](ctx context.Context, c *Client, method, path string, q url.Values) (all []T, err error) {
	err = c.each(ctx, method, path, q, func(d *json.Decoder) error {
		var one T
		err := d.Decode(&one)
		if err == nil {
			all = append(all, one)
		}
		return err
	})
	return all, err
}

// each sends a request, and runs the callback for each JSON line of the response.
func (c *Client) each(ctx context.Context, method, path string, q url.Values, read func(*json.Decoder) error) error {
	resp, err := c.call(ctx, method, path, q)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	for lines := json.NewDecoder(resp.Body); ; {
		switch err := read(lines); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("read the answer of %s: %w", c.URL, err)
		}
	}
}

func (c *Client) request(ctx context.Context, method, path string, q url.Values, body io.Reader) (*http.Request, error) {
	req, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(c.URL, "/")+path+"?"+q.Encode(), body)
	if err != nil {
		return nil, err
	}
	if method != http.MethodGet {
		req.Header.Set(CommandHeader, "yes")
	}
	if c.Token != "" {
		req.Header.Set("Authorization", "Bearer "+c.Token)
	}
	return req, nil
}

func (c *Client) client() *http.Client { return cmp.Or(c.HTTP, http.DefaultClient) }

func (c *Client) call(ctx context.Context, method, path string, q url.Values) (*http.Response, error) {
	req, err := c.request(ctx, method, path, q, nil)
	if err != nil {
		return nil, err
	}
	resp, err := c.client().Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp, nil
	}
	defer resp.Body.Close()
	return nil, errorOf(resp)
}

// errorOf decodes a server's error response. The body is JSON, except that a refused caller gets plain text.
func errorOf(resp *http.Response) error {
	e := &Error{Status: resp.StatusCode}
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxErrorBytes))
	if err != nil {
		return fmt.Errorf("read the error of status %s: %w", resp.Status, err)
	}
	if json.Unmarshal(text, e) != nil || e.Text == "" {
		e.Text = string(bytes.TrimSpace(text))
	}
	if e.Text == "" || resp.StatusCode == http.StatusNotFound && !bytes.HasPrefix(text, []byte("{")) {
		e.Text = "the server answers " + resp.Status + ": it is not a dispatcher of Sidestep, or an older one"
	}
	return e
}
