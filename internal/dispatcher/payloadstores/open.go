package payloadstores

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/natsstore"
	"github.com/sidestep-dev/sidestep/internal/base/textfile"
)

// ErrURL is returned for a URL that does not name a valid store.
var ErrURL = errors.New("invalid payload store URL")

// URLOptions are the options of OpenURL.
type URLOptions struct {
	// NATS is the connection for nats:// URLs without a url parameter. The caller must close it after closing the store.
	NATS *nats.Conn
	// NATSDir is a folder on the embedded NATS server's disk. Stores that use the connection above measure free disk space there.
	NATSDir string
	// Existing makes OpenURL fail with claimcheck.ErrUnavailable instead of creating a missing folder or bucket.
	Existing bool
	// Sync makes folder stores sync each payload to disk, so that it survives a power loss. Other stores ignore it.
	Sync bool
	// Buckets opens all URLs except file:// and nats://; see with/s3.Open. If it is nil, such URLs are rejected.
	Buckets func(ctx context.Context, url string) (claimcheck.Store, error)
}

// scheme describes how to validate and open the URLs of one scheme.
type scheme struct {
	// params are the allowed query parameters. A parameter marked as "location" says where the store is, and so is part of the store's ID.
	params map[string]param
	check  func(*url.URL) error
	// open is nil for schemes that URLOptions.Buckets opens.
	open func(context.Context, *url.URL, URLOptions) (claimcheck.Store, error)
}

type param struct {
	location bool
	check    func(string) error
}

// schemes returns the URL schemes by name.
func schemes() map[string]scheme {
	all := map[string]scheme{
		"file": {check: checkFile, open: openFile},
		"mem":  {check: checkMemory},
		"s3": {check: checkFolder, params: map[string]param{
			"endpoint": {location: true, check: checkEndpoint},
			"region":   {location: true}, "credentials-file": {}, "profile": {}, "part-size": {check: checkSize},
		}},
		"nats": {check: checkBucket, open: openNATS, params: map[string]param{
			"url": {location: true, check: checkNATS}, "credentials-file": {}, "replicas": {check: checkReplicas}, "max-bytes": {check: checkSize},
			accountLimits: {check: checkTrue},
		}},
	}
	if hasGCS {
		all["gs"] = scheme{check: checkBucket}
	}
	if hasAzure {
		all["azblob"] = scheme{check: checkBucket}
	}
	return all
}

// CheckURL validates a URL without opening anything.
func CheckURL(rawURL string) error {
	_, _, err := parseURL(rawURL)
	return err
}

// OpenURL opens the store that a URL names.
func OpenURL(ctx context.Context, rawURL string, o URLOptions) (claimcheck.Store, error) {
	u, s, err := parseURL(rawURL)
	if err != nil {
		return nil, err
	}
	var store claimcheck.Store
	switch {
	case s.open != nil:
		store, err = s.open(ctx, u, o)
	case o.Buckets != nil:
		store, err = o.Buckets(ctx, rawURL)
	default:
		err = fmt.Errorf("this program was built without %s://: use file:// or nats://, the whole dispatcher, "+
			"or in a program of your own sidestep.Config.Buckets", u.Scheme)
	}
	if err != nil {
		return nil, fmt.Errorf("open payload store %s: %w", rawURL, err)
	}
	return store, nil
}

// ID identifies the storage location of a URL. URLs that differ only in options such as credentials or part size have the same ID.
func ID(rawURL string) (string, error) {
	u, s, err := parseURL(rawURL)
	if err != nil {
		return "", err
	}
	location := u.Scheme + "\x00" + u.Host + "\x00" + strings.TrimRight(u.Path, "/")
	query := u.Query()
	for _, name := range slices.Sorted(maps.Keys(s.params)) {
		if s.params[name].location {
			location += "\x00" + query.Get(name)
		}
	}
	sum := sha256.Sum256([]byte(location))
	return u.Scheme + "-" + hex.EncodeToString(sum[:6]), nil
}

func parseURL(rawURL string) (*url.URL, scheme, error) {
	fail := func(format string, args ...any) (*url.URL, scheme, error) {
		return nil, scheme{}, fmt.Errorf("%w: "+format, append([]any{ErrURL}, args...)...)
	}
	u, err := url.Parse(rawURL)
	if err != nil {
		var why *url.Error
		if errors.As(err, &why) { // drop the URL from the error, as it may contain a password
			err = why.Err
		}
		return fail("%w", err)
	}
	all := schemes()
	s, ok := all[u.Scheme]
	if !ok {
		if tag, known := buildTags[u.Scheme]; known {
			return fail("%s:// needs a build with -tags %s", u.Scheme, tag)
		}
		return fail("scheme %q is none of %s", u.Scheme, strings.Join(slices.Sorted(maps.Keys(all)), ", "))
	}
	if u.User != nil {
		return fail("it must not hold credentials: use a file or the environment")
	}
	if u.Fragment != "" || u.Opaque != "" {
		return fail("%s must be followed by //", u.Scheme)
	}
	if err := s.check(u); err != nil {
		return fail("%w", err)
	}
	if err := s.checkQuery(u.RawQuery); err != nil {
		return fail("%w", err)
	}
	return u, s, nil
}

// buildTags maps optional URL schemes to the build tags that enable them. They are optional because they add many dependencies.
var buildTags = map[string]string{"gs": "gcs", "azblob": "azure"}

func (s scheme) checkQuery(raw string) error {
	query, err := url.ParseQuery(raw)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		p, known := s.params[name]
		switch {
		case !known && len(s.params) == 0:
			return fmt.Errorf("parameter %q: it takes none", name)
		case !known:
			return fmt.Errorf("parameter %q is none of %s", name, strings.Join(slices.Sorted(maps.Keys(s.params)), ", "))
		case len(query[name]) > 1:
			return fmt.Errorf("parameter %q is there %d times", name, len(query[name]))
		case query.Get(name) == "":
			return fmt.Errorf("parameter %q is empty", name)
		}
		if p.check != nil {
			if err := p.check(query.Get(name)); err != nil {
				return fmt.Errorf("parameter %q: %w", name, err)
			}
		}
	}
	return nil
}

// parseSize returns an already validated numeric query parameter, or 0 if it is absent.
func parseSize(u *url.URL, name string) int64 {
	n, _ := strconv.ParseInt(u.Query().Get(name), 10, 64)
	return n
}

func openNATS(ctx context.Context, u *url.URL, o URLOptions) (claimcheck.Store, error) {
	q := u.Query()
	c := natsstore.Config{
		Bucket: u.Host, Replicas: int(parseSize(u, "replicas")), MaxBytes: parseSize(u, "max-bytes"), Existing: o.Existing,
		AccountLimits: q.Has(accountLimits),
	}
	if address := q.Get("url"); address != "" {
		return dialNATS(ctx, address, q.Get("credentials-file"), c)
	}
	if o.NATS == nil {
		return nil, fmt.Errorf("%w: there is no NATS connection: give the parameter url", ErrURL)
	}
	c.Dir = o.NATSDir
	return natsstore.Open(ctx, o.NATS, c)
}

// credentialsIn is like nats.UserCredentials, and reads the file with textfile.Read at each login.
func credentialsIn(file string) nats.Option {
	var login nats.Options // the client asks for the JWT before it asks for the signature
	return nats.UserJWT(func() (string, error) {
		content, err := textfile.Read(file)
		if err == nil {
			err = nats.UserCredentialBytes(content)(&login)
		}
		if err != nil {
			return "", err
		}
		return login.UserJWT()
	}, func(nonce []byte) ([]byte, error) { return login.SignatureCB(nonce) })
}

func dialNATS(ctx context.Context, address, credentials string, c natsstore.Config) (claimcheck.Store, error) {
	options := []nats.Option{nats.Name("sidestep claims"), nats.MaxReconnects(-1)}
	if credentials != "" {
		options = append(options, credentialsIn(credentials))
	}
	conn, err := nats.Connect(address, options...)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", claimcheck.ErrUnavailable, err)
	}
	s, err := natsstore.Open(ctx, conn, c)
	if err != nil {
		conn.Close()
		return nil, err
	}
	return &dialed{s, conn}, nil
}

// dialed is a store that owns its NATS connection, and closes it in Close.
type dialed struct {
	claimcheck.Store
	conn *nats.Conn
}

// Create implements claimcheck.Creator.
func (d *dialed) Create(ctx context.Context, name string, data []byte) error {
	return claimcheck.Create(ctx, d.Store, name, data)
}

func (d *dialed) Close() error {
	err := d.Store.Close()
	d.conn.Close()
	return err
}

// credentialsFile is the parameter that names a file with credentials.
const credentialsFile = "credentials-file"

// TakesCredentials reports whether rawURL supports a credentials file and does not name one yet.
func TakesCredentials(rawURL string) bool {
	u, s, err := parseURL(rawURL)
	if err != nil {
		return false
	}
	_, takes := s.params[credentialsFile]
	return takes && !u.Query().Has(credentialsFile) && !NeedsNATS(rawURL)
}

// WithCredentials returns rawURL with its credentials-file parameter set to file.
func WithCredentials(rawURL, file string) string { return withParameter(rawURL, credentialsFile, file) }

// accountLimits is the query parameter that makes a NATS store ask JetStream for its account's storage limit.
const accountLimits = "account-limits"

// WithAccountLimits returns rawURL with a parameter that makes the store ask JetStream for its account's storage limit. It changes only
// nats:// URLs that name no server of their own.
func WithAccountLimits(rawURL string) string {
	if !NeedsNATS(rawURL) {
		return rawURL
	}
	return withParameter(rawURL, accountLimits, "true")
}

func withParameter(rawURL, param, value string) string {
	u, err := url.Parse(rawURL)
	if err != nil {
		return rawURL
	}
	q := u.Query()
	q.Set(param, value)
	u.RawQuery = q.Encode()
	return u.String()
}
