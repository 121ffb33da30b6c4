package historydb

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

const (
	// maxMessage limits requests and responses. It is several times the size of the largest batch or run.
	maxMessage = 128 << 20
	// podTimeout limits a request to the history pod. It exceeds operationTimeout, so that the database times out first.
	podTimeout = 40 * time.Second
)

type podRequest struct {
	MaxBytes int64
	Batch    history.Batch
	Query    history.Query
	Grouping history.Grouping
	Key      history.Key
	Skip     int
}

type podResponse struct {
	Failure *podFailure
	List    []history.Summary
	Run     *history.Run
	Counts  []history.Count
	Extent  history.Extent
}

// failureKinds are the errors that callers tell apart.
var failureKinds = map[string]error{"not-found": history.ErrNotFound, "unfinished": history.ErrUnfinished, "query": history.ErrQuery}

// podFailure is a database error in a form that can be sent to the client.
type podFailure struct{ Text, Kind string }

func failureOf(err error) *podFailure {
	f := &podFailure{Text: err.Error()}
	for kind, known := range failureKinds {
		if errors.Is(err, known) {
			f.Kind = kind
		}
	}
	return f
}

func (f *podFailure) Error() string { return f.Text }
func (f *podFailure) Unwrap() error { return failureKinds[f.Kind] }

// The files in the certificate directory: this side's certificate with its key, and the certificates to trust.
const (
	CertificateFile = "tls.pem"
	TrustFile       = "ca.crt"
)

// readTLS loads the TLS configuration for both client and server. It is called per connection, to pick up renewed certificates.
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
