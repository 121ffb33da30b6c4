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
)

// ErrURL: the URL does not name a store.
var ErrURL = errors.New("invalid payload store URL")

// URLOptions for Open.
type URLOptions struct {
	// NATS is the connection for nats:// URLs without a url parameter. The caller
	// closes it, after the store.
	NATS *nats.Conn
	// NATSDir is natsstore.Config.Dir for that connection.
	NATSDir string
	// Existing has a folder or bucket that is missing be an error,
	// claimcheck.ErrUnavailable, instead of being made.
	Existing bool
	// Sync has payloads in a folder survive a loss of power, at the price of a sync for each. It does
	// not affect other stores.
	Sync bool
	// Buckets opens all other stores: with/s3.Open. Without it their URLs are an error.
	Buckets func(ctx context.Context, url string) (claimcheck.Store, error)
}

// scheme is how URLs of one kind are read and opened.
type scheme struct {
	// params are the allowed query parameters. A parameter marked place says where the store is; the
	// others say how to reach it.
	params map[string]param
	check  func(*url.URL) error
	// open is nil for the stores of Options.Buckets.
	open func(context.Context, *url.URL, URLOptions) (claimcheck.Store, error)
}

type param struct {
	place bool
	check func(string) error
}

// schemes returns the URL schemes by name.
func schemes() map[string]scheme {
	all := map[string]scheme{
		"file": {check: checkFile, open: openFile},
		"mem":  {check: checkMemory},
		"s3": {check: checkFolder, params: map[string]param{
			"endpoint": {place: true, check: checkEndpoint},
			"region":   {place: true}, "credentials-file": {}, "profile": {}, "part-size": {check: checkSize},
		}},
		"nats": {check: checkBucket, open: openNATS, params: map[string]param{
			"url": {place: true, check: checkNATS}, "credentials-file": {}, "replicas": {check: checkReplicas}, "max-bytes": {check: checkSize},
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

// ID names the place that a URL leads to: other credentials, or another part
// size, do not make it another store.
func ID(rawURL string) (string, error) {
	u, s, err := parseURL(rawURL)
	if err != nil {
		return "", err
	}
	place := u.Scheme + "\x00" + u.Host + "\x00" + strings.TrimRight(u.Path, "/")
	query := u.Query()
	for _, name := range slices.Sorted(maps.Keys(s.params)) {
		if s.params[name].place {
			place += "\x00" + query.Get(name)
		}
	}
	sum := sha256.Sum256([]byte(place))
	return u.Scheme + "-" + hex.EncodeToString(sum[:6]), nil
}

func parseURL(rawURL string) (*url.URL, scheme, error) {
	fail := func(format string, args ...any) (*url.URL, scheme, error) {
		return nil, scheme{}, fmt.Errorf("%w: "+format, append([]any{ErrURL}, args...)...)
	}
	u, err := url.Parse(rawURL)
	if err != nil {
		var why *url.Error
		if errors.As(err, &why) { // without the URL, which may hold a password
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

// buildTags are the build tags of the schemes that need many more modules.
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

// parseSize reads a number of bytes that was checked; 0 if there is none.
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

func dialNATS(ctx context.Context, address, credentials string, c natsstore.Config) (claimcheck.Store, error) {
	options := []nats.Option{nats.Name("sidestep claims"), nats.MaxReconnects(-1)}
	if credentials != "" {
		options = append(options, nats.UserCredentials(credentials))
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

// dialed closes the connection with the store.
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

// TakesCredentials reports whether a URL may be given a file with credentials, and has
// none.
func TakesCredentials(rawURL string) bool {
	u, s, err := parseURL(rawURL)
	if err != nil {
		return false
	}
	_, takes := s.params[credentialsFile]
	return takes && !u.Query().Has(credentialsFile) && !NeedsNATS(rawURL)
}

// WithCredentials returns a URL of the same store, with the credentials in a file.
func WithCredentials(rawURL, file string) string { return withParameter(rawURL, credentialsFile, file) }

// accountLimits is the parameter of natsstore.Config.AccountLimits.
const accountLimits = "account-limits"

// WithAccountLimits returns a URL of the same store, which asks its JetStream account how much room
// there is if it is on the connection of Options. Any other is returned as it is.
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
