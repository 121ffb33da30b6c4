package egress

import (
	"net/url"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/address"
)

// Display returns the URL for logs, traces and debug pages, without secrets: see the function Display.
func (t *Target) Display() string { return Display(t.URL) }

// Destination returns the URL with only its password hidden, for a dead letter's knativeerrordest. That is safe because whoever
// configured the URL also chose the dead letter sink. Use Display everywhere else.
func (t *Target) Destination() string {
	if strings.IndexByte(t.URL, '@') < 0 {
		return t.URL
	}
	u, err := url.Parse(t.URL)
	if err != nil {
		return address.Unreadable
	}
	return u.Redacted()
}

// Display returns an address with possible secrets hidden; see address.Display.
func Display(of string) string { return address.Display(of) }
