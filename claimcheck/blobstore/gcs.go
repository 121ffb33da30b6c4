//go:build gcs

package blobstore

import (
	"context"
	"fmt"

	"gocloud.dev/blob/gcsblob"
	"gocloud.dev/gcp"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// gcsPart is how many bytes of an object the client library buffers before it sends them.
const gcsPart = 16 << 20

// GCS opens a Google Cloud Storage bucket with credentials from the environment. GCS deletes unfinished uploads after a week.
func GCS(ctx context.Context, bucket string) (claimcheck.Store, error) {
	credentials, err := gcp.DefaultCredentials(ctx)
	if err != nil {
		return nil, fmt.Errorf("GCS payload store %q: %w", bucket, err)
	}
	client, err := gcp.NewHTTPClient(gcp.DefaultTransport(), gcp.CredentialsTokenSource(credentials))
	if err != nil {
		return nil, fmt.Errorf("GCS payload store %q: %w", bucket, err)
	}
	b, err := gcsblob.OpenBucket(ctx, client, bucket, nil)
	if err != nil {
		return nil, fmt.Errorf("GCS payload store %q: %w", bucket, err)
	}
	return &store{bucket: b, options: plain(), part: gcsPart, closed: client.CloseIdleConnections}, nil
}
