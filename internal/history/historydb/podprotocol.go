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
	// maxMessage is several times the largest batch, and the largest run.
	maxMessage = 128 << 20
	// podTimeout is more than a database takes to give up.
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

// podFailure is an error of the database.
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
