// Package stores opens a claimcheck.Store from its URL in the configuration:
//
//	file:///var/lib/claims                               a folder, made if missing; see FolderURL
//	mem://                                               this process's memory, for tests
//	s3://bucket?region=eu-west-1                         Amazon S3
//	s3://bucket/team/claims                              a folder in a bucket that others use as well
//	s3://bucket?endpoint=http://minio:9000               anything that speaks its protocol
//	nats://bucket?replicas=3                             JetStream, on the connection of Options
//	nats://bucket?url=nats://nats:4222                   JetStream, on a connection of its own
//	gs://bucket, azblob://container                      with the build tags gcs, azure
//
// Credentials are never part of the URL, because the URL is shown in logs and conditions.
package stores

import (
	"context"

	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/payloadstores"
	"github.com/sidestep-dev/sidestep/with/s3"
)

// ErrURL means that a URL is not a valid store URL.
var ErrURL = payloadstores.ErrURL

// Options configures Open.
type Options struct {
	// NATS is the connection for nats:// URLs without a url parameter. The caller closes it after closing the store.
	NATS *nats.Conn
	// Existing makes Open return claimcheck.ErrUnavailable for a missing folder or bucket, instead of creating it.
	Existing bool
	// Sync makes payloads in a folder survive a loss of power, at the price of a sync for each. It
	// has no effect on other stores.
	Sync bool
}

// Check validates a URL, without opening anything.
func Check(rawURL string) error { return payloadstores.CheckURL(rawURL) }

// Open opens the store that a URL names.
func Open(ctx context.Context, rawURL string, o Options) (claimcheck.Store, error) {
	return payloadstores.OpenURL(ctx, rawURL, payloadstores.URLOptions{NATS: o.NATS, Existing: o.Existing, Sync: o.Sync, Buckets: s3.Open})
}

// ID returns the id of the store at a URL. URLs that differ only in credentials or part size have the same id.
func ID(rawURL string) (string, error) { return payloadstores.ID(rawURL) }

// FolderURL returns the store URL for an absolute folder path, such as file:///C:/claims for C:\claims.
func FolderURL(path string) string { return payloadstores.FolderURL(path) }

// NeedsNATS reports whether Open needs Options.NATS for a URL.
func NeedsNATS(rawURL string) bool { return payloadstores.NeedsNATS(rawURL) }

// TakesCredentials reports whether WithCredentials can add a credentials file to a store URL. It is false if the URL has one already.
func TakesCredentials(rawURL string) bool { return payloadstores.TakesCredentials(rawURL) }

// WithCredentials returns a URL for the same store that reads its credentials from file.
func WithCredentials(rawURL, file string) string { return payloadstores.WithCredentials(rawURL, file) }

// WithAccountLimits returns a URL for the same store that takes its free space from the JetStream account's storage limit. URLs that do not
// use the Options.NATS connection are returned unchanged.
func WithAccountLimits(rawURL string) string { return payloadstores.WithAccountLimits(rawURL) }
