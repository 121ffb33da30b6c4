package apiclient

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
)

// maxAnswer limits the size of an answer of the API server.
const maxAnswer = 16 << 20

// Client is an authenticated client for a Kubernetes API server.
type Client struct {
	Config *rest.Config
	http   *http.Client
	Base   string // the server's URL, without a final slash
}

// New returns a client for the server that config names.
func New(config *rest.Config) (*Client, error) {
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, fmt.Errorf("use the kubeConfig: %w", err)
	}
	base, _, err := rest.DefaultServerUrlFor(config)
	if err != nil {
		return nil, fmt.Errorf("use the kubeConfig: %w", err)
	}
	return &Client{Config: config, http: client, Base: strings.TrimSuffix(base.String(), "/")}, nil
}

// Call sends a request to the API server, and decodes the JSON response into v.
func (c *Client) Call(ctx context.Context, method, path string, body, v any) error {
	var text []byte
	if body != nil {
		var err error
		if text, err = json.Marshal(body); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, c.Base+path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	req.Header.Set("Accept", "application/json")
	req.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", string(types.MergePatchType))
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return fmt.Errorf("ask the cluster: %w", err)
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err != nil {
		return fmt.Errorf("read the cluster's answer: %w", err)
	}
	if resp.StatusCode > 299 {
		var status metav1.Status
		if json.Unmarshal(answer, &status) == nil && status.Message != "" {
			return &refusal{resp.StatusCode, status.Message}
		}
		return &refusal{resp.StatusCode, "the cluster answers " + resp.Status}
	}
	return json.Unmarshal(answer, v)
}

// refusal is a non-2xx response from the API server.
type refusal struct {
	status int
	text   string
}

func (r *refusal) Error() string { return r.text }

// IsStatus reports whether err is a response of the API server with the given status.
func IsStatus(err error, status int) bool {
	var r *refusal
	return errors.As(err, &r) && r.status == status
}
