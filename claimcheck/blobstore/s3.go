package blobstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go"
	"gocloud.dev/blob"
	"gocloud.dev/blob/s3blob"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// S3Config locates an S3 bucket. Bucket is required.
type S3Config struct {
	Bucket string
	// Prefix is the folder for all objects, without leading or trailing slashes. If empty, the store uses the entire bucket.
	Prefix string
	// Region defaults to the environment's region, or else us-east-1.
	Region string
	// Endpoint is the URL of a server other than Amazon's; its buckets are
	// addressed by path.
	Endpoint string
	// CredentialsFile and Profile say where to look for credentials: by default in the environment,
	// and in the AWS SDK's other sources.
	CredentialsFile, Profile string
	// CredentialsAge is how often the credentials file is reread, to pick up rotated keys; 30 s if zero.
	CredentialsAge time.Duration
	// PartSize is how much of an upload is sent, and held in memory, at a time:
	// at least, and by default, 5 MiB. An object has at most 10,000 parts.
	PartSize int
}

const minPart = 5 << 20

// S3 opens a bucket, without checking that it exists.
func S3(ctx context.Context, c S3Config) (claimcheck.Store, error) {
	if c.Bucket == "" {
		return nil, errors.New("S3 payload store: bucket is missing")
	}
	client, transport, err := s3Client(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("S3 payload store %q: %w", c.Bucket, err)
	}
	bucket, err := s3blob.OpenBucket(ctx, client, c.Bucket, nil)
	if err != nil {
		return nil, fmt.Errorf("S3 payload store %q: %w", c.Bucket, err)
	}
	u, part := &uploads{client: client, bucket: c.Bucket}, int64(max(c.PartSize, minPart))
	if c.Prefix != "" {
		u.folder = c.Prefix + "/"
		bucket = blob.PrefixedBucket(bucket, u.folder)
	}
	return &store{
		bucket: bucket, upload: newUploader(u, part).put, create: u.create, part: part,
		partials: u.list, discard: u.discard, gone: hasCode("NoSuchBucket"), certain: hasCode("NoSuchKey"),
		closed: transport.CloseIdleConnections,
	}, nil
}

// s3Client returns an S3 client and its HTTP transport.
func s3Client(ctx context.Context, c S3Config) (*s3.Client, *http.Transport, error) {
	// Use the SDK's own client type, so that the SDK adds the certificates from AWS_CA_BUNDLE.
	buildable := awshttp.NewBuildableClient().WithTransportOptions(func(t *http.Transport) {
		t.MaxIdleConnsPerHost = 64
	})
	options := []func(*config.LoadOptions) error{
		config.WithHTTPClient(buildable),
		config.WithRetryer(func() aws.Retryer {
			return retry.NewStandard(func(o *retry.StandardOptions) {
				o.MaxAttempts, o.MaxBackoff = 3, time.Second
			})
		}),
		// Use checksums only where required: not every server supports the newer ones, and claimcheck verifies payloads itself.
		config.WithRequestChecksumCalculation(aws.RequestChecksumCalculationWhenRequired),
		config.WithResponseChecksumValidation(aws.ResponseChecksumValidationWhenRequired),
	}
	if c.Region != "" {
		options = append(options, config.WithRegion(c.Region))
	}
	if c.CredentialsFile != "" {
		options = append(options, config.WithSharedCredentialsFiles([]string{c.CredentialsFile}))
		// If the file contains access keys, read it with our own provider, which picks up rotated keys. A file without keys is left to the
		// SDK.
		if _, err := c.credentials(ctx); err == nil {
			options = append(options, config.WithCredentialsProvider(aws.NewCredentialsCache(aws.CredentialsProviderFunc(c.credentials))))
		}
	}
	if c.Profile != "" {
		options = append(options, config.WithSharedConfigProfile(c.Profile))
	}
	cfg, err := config.LoadDefaultConfig(ctx, options...)
	if err != nil {
		return nil, nil, err
	}
	if cfg.Region == "" {
		cfg.Region = "us-east-1"
	}
	if b, ok := cfg.HTTPClient.(*awshttp.BuildableClient); ok {
		buildable = b
	}
	transport := buildable.GetTransport()
	cfg.HTTPClient = &http.Client{
		Transport:     transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	client := s3.NewFromConfig(cfg, func(o *s3.Options) {
		o.APIOptions = append(o.APIOptions, leaveEncodingUnsigned)
		if c.Endpoint != "" {
			o.BaseEndpoint = aws.String(c.Endpoint)
			o.UsePathStyle = true
		}
	})
	return client, transport, nil
}

const credentialsAge = 30 * time.Second

// credentials reads the current credentials from the file.
func (c *S3Config) credentials(ctx context.Context) (aws.Credentials, error) {
	profile := cmp.Or(c.Profile, os.Getenv("AWS_PROFILE"), "default")
	shared, err := config.LoadSharedConfigProfile(ctx, profile, func(o *config.LoadSharedConfigOptions) {
		o.CredentialsFiles, o.ConfigFiles = []string{c.CredentialsFile}, []string{}
	})
	if err != nil {
		return aws.Credentials{}, err
	}
	found := shared.Credentials
	if !found.HasKeys() {
		return aws.Credentials{}, fmt.Errorf("no keys for profile %q in %s", profile, c.CredentialsFile)
	}
	found.CanExpire, found.Expires = true, time.Now().Add(cmp.Or(c.CredentialsAge, credentialsAge))
	return found, nil
}

func hasCode(code string) func(error) bool {
	return func(err error) bool {
		var e smithy.APIError
		return errors.As(err, &e) && e.ErrorCode() == code
	}
}

// uploads finds unfinished multipart uploads. The server keeps their parts, but omits them from object listings.
type uploads struct {
	client *s3.Client
	bucket string
	folder string // prefix of all names, ending in a slash; may be empty
}

// uploadSeparator separates the object name from the upload id. ValidName rejects it, so it occurs in no real object's name.
const uploadSeparator = "#"

func (u *uploads) list(ctx context.Context, prefix string) iter.Seq2[claimcheck.Object, error] {
	return func(yield func(claimcheck.Object, error) bool) {
		in := &s3.ListMultipartUploadsInput{Bucket: &u.bucket, Prefix: aws.String(u.folder + prefix)}
		for {
			out, err := u.client.ListMultipartUploads(ctx, in)
			if err != nil {
				yield(claimcheck.Object{}, err)
				return
			}
			for _, up := range out.Uploads {
				o := claimcheck.Object{
					Name:     strings.TrimPrefix(aws.ToString(up.Key), u.folder) + uploadSeparator + aws.ToString(up.UploadId),
					Modified: aws.ToTime(up.Initiated), Partial: true,
				}
				if !yield(o, nil) {
					return
				}
			}
			if !aws.ToBool(out.IsTruncated) {
				return
			}
			in.KeyMarker, in.UploadIdMarker = out.NextKeyMarker, out.NextUploadIdMarker
		}
	}
}

func (u *uploads) discard(ctx context.Context, name string) (bool, error) {
	name, id, ok := strings.Cut(name, uploadSeparator)
	if !ok {
		return false, nil
	}
	return true, u.forget(ctx, u.folder+name, id)
}

// forget aborts an upload. A missing upload is no error.
func (u *uploads) forget(ctx context.Context, key, id string) error {
	_, err := u.client.AbortMultipartUpload(ctx, &s3.AbortMultipartUploadInput{
		Bucket: &u.bucket, Key: &key, UploadId: &id,
	})
	if missing := (*types.NoSuchUpload)(nil); errors.As(err, &missing) {
		return nil
	}
	return err
}
