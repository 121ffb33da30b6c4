// Package historypod lets the dispatchers of a cluster share one SQLite: Serve runs in the pod that has the volume, and Client is
// their history.Store.
//
// Each method is one POST with a request and a response in gob, which skips the fields that an older release does not know.
// Both sides show the certificate of the Secret sidestep-history. The pod has no other credentials and no settings: each
// request names the cap. Users' rights are checked by the dispatcher that they ask.
package historypod

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/sidestep-dev/sidestep/internal/engine/history"
)

const (
	// maxMessage is several times the largest batch, and the largest run.
	maxMessage = 128 << 20
	// timeout is more than a database takes to give up.
	timeout = 40 * time.Second
)

type request struct {
	MaxBytes int64
	Batch    history.Batch
	Query    history.Query
	Grouping history.Grouping
	Key      history.Key
	Skip     int
}

type response struct {
	Failure *failure
	List    []history.Summary
	Run     *history.Run
	Counts  []history.Count
	Extent  history.Extent
}

// kinds are the errors that callers tell apart.
var kinds = map[string]error{"not-found": history.ErrNotFound, "unfinished": history.ErrUnfinished, "query": history.ErrQuery}

// failure is an error of the database.
type failure struct{ Text, Kind string }

func failureOf(err error) *failure {
	f := &failure{Text: err.Error()}
	for kind, known := range kinds {
		if errors.Is(err, known) {
			f.Kind = kind
		}
	}
	return f
}

func (f *failure) Error() string { return f.Text }
func (f *failure) Unwrap() error { return kinds[f.Kind] }

// The files in the folder of certificates: the one to show, with its key, and those to trust.
const (
	CertificateFile = "tls.pem"
	TrustFile       = "ca.crt"
)

// readTLS serves both sides. It is called for each connection, as the certificates are renewed.
func readTLS(folder string) (*tls.Config, error) {
	own, err := os.ReadFile(filepath.Join(folder, CertificateFile))
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(own, own)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", filepath.Join(folder, CertificateFile), err)
	}
	others, err := os.ReadFile(filepath.Join(folder, TrustFile))
	if err != nil {
		return nil, err
	}
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(others)
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{pair}, SessionTicketsDisabled: true,
		RootCAs: trusted, ClientCAs: trusted, ClientAuth: tls.RequireAndVerifyClientCert,
	}, nil
}
