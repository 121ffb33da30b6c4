package manifest

import (
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/payloadstores"
)

// ClaimCheck is the section claim-check of config-sidestep. It configures the storage of payloads too large for the log.
type ClaimCheck struct {
	// Store is the URL of the payload store (see package payloadstores), or "" for the process's default store.
	Store string
	// Secret names the Secret with the store's credentials on a cluster. Its key "credentials" takes the place of the URL
	// parameter credentials-file.
	Secret string
	// Threshold is the largest event data, in bytes, that is stored inline in a log record.
	Threshold int64
	// TTL is how long an unreferenced payload is kept.
	TTL time.Duration
	// MaxEventBytes is the maximum size of an event's data. MaxStructuredBytes is the maximum size of an event in structured
	// mode, which is read into memory.
	MaxEventBytes, MaxStructuredBytes int64
	// LinkTTL is how long a link to a payload stays valid.
	LinkTTL time.Duration
}

// Limits and defaults of ClaimCheck. The minimum TTL keeps a payload from expiring during its upload.
const (
	defaultClaimTTL        = 7 * 24 * time.Hour
	minClaimTTL            = time.Hour
	minLinkTTL             = time.Minute
	defaultStructuredBytes = 8 << 20
)

func defaultClaimCheck() ClaimCheck {
	return ClaimCheck{
		Threshold: payload.DefaultThreshold, TTL: defaultClaimTTL, LinkTTL: payload.DefaultLinkTTL,
		MaxEventBytes: payload.DefaultMaxEventBytes, MaxStructuredBytes: defaultStructuredBytes,
	}
}

func claimCheck(v value, c *ClaimCheck) {
	v.object(fields{
		"store": func(v value) {
			c.Store = v.word("a URL")
			if err := payloadstores.CheckURL(c.Store); isString(v.node) && err != nil {
				v.problem("bad URL: %s", strings.TrimPrefix(err.Error(), payloadstores.ErrURL.Error()+": "))
			}
		},
		"secret":             secret(&c.Secret, "the store's parameter credentials-file"),
		"threshold":          func(v value) { c.Threshold = byteCount(v, 1) },
		"ttl":                func(v value) { c.TTL = goDuration(v, minClaimTTL) },
		"linkTTL":            func(v value) { c.LinkTTL = goDuration(v, minLinkTTL) },
		"maxEventBytes":      func(v value) { c.MaxEventBytes = byteCount(v, 1) },
		"maxStructuredBytes": func(v value) { c.MaxStructuredBytes = byteCount(v, 1) },
	})
	if c.Secret != "" && !payloadstores.TakesCredentials(c.Store) {
		v.problem("secret goes with a store that takes credentials, and has no credentials-file of its own")
	}
	if c.MaxEventBytes < c.Threshold {
		v.problem("maxEventBytes is %d, less than the threshold of %d bytes", c.MaxEventBytes, c.Threshold)
	}
	// MaxStructuredBytes must not be below the threshold, because an event that is stored inline must also be accepted in structured mode.
	if c.MaxStructuredBytes < c.Threshold {
		v.problem("maxStructuredBytes is %d, less than the threshold of %d bytes", c.MaxStructuredBytes, c.Threshold)
	}
}
