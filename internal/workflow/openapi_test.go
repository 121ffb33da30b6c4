package workflow

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
)

func TestADocumentIsFollowedToAllowedHosts(t *testing.T) {
	t.Parallel()
	from := &Request{URL: &url.URL{Scheme: "https", Host: "a", Path: "/docs/api"}, Credentials: new(Credentials)}
	for location, want := range map[string]string{
		"v2/api?a b": "https://a/docs/v2/api?a%20b with login: true", "//listed/api": "https://listed/api with login: false",
		"https://other/api": "302, to other:443", "http://a/api": "from https to http",
		"": "without a location", "ftp://a/api": "without a location", "https://me:word@a/": "without a location", "%": "without a location",
	} {
		r, err := Redirect([]string{"a", "listed"}, from, &Outcome{Status: 302, Header: map[string]string{"location": location}}, 0)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(r.URL, " with login: ", r.Credentials != nil)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", location, got, want)
		}
	}
}
