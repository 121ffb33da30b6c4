package transport

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"

	"github.com/sidestep-dev/sidestep/internal/base/textfile"
)

// TLSFiles names the PEM files with the trusted CAs, the client certificate and its key. An empty CA selects the system's CAs,
// and an empty Cert means no client certificate.
type TLSFiles struct{ CA, Cert, Key string }

// Config returns the configuration for one connection. The files are read each time, as they may
// have been replaced.
func (f *TLSFiles) Config() (*tls.Config, error) {
	t := &tls.Config{MinVersion: tls.VersionTLS12}
	if f.CA != "" {
		pem, err := textfile.Read(f.CA)
		if err != nil {
			return nil, fmt.Errorf("kafka: read authorities: %w", err)
		}
		if t.RootCAs = x509.NewCertPool(); !t.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("kafka: no certificate in %s", f.CA)
		}
	}
	if f.Cert != "" {
		cert, err := textfile.KeyPair(f.Cert, f.Key)
		if err != nil {
			return nil, fmt.Errorf("kafka: read certificate: %w", err)
		}
		t.Certificates = []tls.Certificate{cert}
	}
	return t, nil
}
