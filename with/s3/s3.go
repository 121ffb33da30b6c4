// Package s3 lets a program keep payloads in buckets: set sidestep.Config.Buckets to Open.
package s3

import (
	"context"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/blobstore"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/payloadstores"
)

// opener opens a bucket by name. It is nil if the provider's build tag is not set.
type opener func(ctx context.Context, bucket string) (claimcheck.Store, error)

// Open opens the store of an s3:// or mem:// URL. With the build tags gcs and azure it also opens gs:// and azblob://.
func Open(ctx context.Context, rawURL string) (claimcheck.Store, error) {
	if err := payloadstores.CheckURL(rawURL); err != nil { // also rejects schemes whose build tag is not set
		return nil, err
	}
	u, err := url.Parse(rawURL)
	if err != nil {
		return nil, err
	}
	switch u.Scheme {
	case "s3":
		q := u.Query()
		partSize, _ := strconv.Atoi(q.Get("part-size")) // checked above; 0 if there is none
		return blobstore.S3(ctx, blobstore.S3Config{
			Bucket: u.Host, Prefix: strings.Trim(u.Path, "/"), Region: q.Get("region"), Endpoint: q.Get("endpoint"),
			CredentialsFile: q.Get("credentials-file"), Profile: q.Get("profile"), PartSize: partSize,
		})
	case "gs":
		return openGCS(ctx, u.Host)
	case "azblob":
		return openAzure(ctx, u.Host)
	case "mem":
		return blobstore.Memory(), nil
	}
	return nil, fmt.Errorf("%w: %s:// is no bucket", payloadstores.ErrURL, u.Scheme)
}
