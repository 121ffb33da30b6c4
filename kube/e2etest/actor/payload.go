package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
)

// These are the ways in which a request can refer to its data.
const (
	byLink = "link" // a URL of a dispatcher
	byFile = "file" // a file in the pod's in-memory volume
)

const referenceHeader = "Ce-Dataref"

// payload returns the event's data. That is the request body, unless Sidestep has replaced the body by a link and set the Sidestep-Claim
// header. In that case payload follows the link.
func payload(r *http.Request) (data []byte, via string, err error) {
	if r.Header.Get("Sidestep-Claim") == "" {
		data, err = io.ReadAll(r.Body)
		return data, "", err
	}
	reference := r.Header.Get(referenceHeader)
	u, err := url.Parse(reference)
	if err != nil {
		return nil, "", err
	}
	if n, _ := io.Copy(io.Discard, r.Body); n > 0 {
		return nil, "", errors.New("there is a reference, and data")
	}
	if u.Scheme == "file" {
		data, err = os.ReadFile(u.Path)
		return data, byFile, err
	}
	data, err = fetch(r, reference)
	return data, byLink, err
}

// fetch downloads a linked payload in two parts, to check that range requests work.
func fetch(r *http.Request, link string) ([]byte, error) {
	const first = 1000
	var data []byte
	for _, part := range []string{fmt.Sprintf("bytes=0-%d", first-1), fmt.Sprintf("bytes=%d-", first)} {
		req, err := http.NewRequestWithContext(r.Context(), http.MethodGet, link, http.NoBody)
		if err != nil {
			return nil, err
		}
		req.Header.Set("Range", part)
		res, err := httpClient.Do(req)
		if err != nil {
			return nil, err
		}
		b, err := io.ReadAll(res.Body)
		res.Body.Close()
		if err != nil {
			return nil, err
		}
		if res.StatusCode != http.StatusPartialContent {
			return nil, fmt.Errorf("%s of the link is answered %s", part, res.Status)
		}
		data = append(data, b...)
	}
	return data, nil
}
