// Package access helps the drivers to use what a driver.Access grants: a Secret, servers and memory.
package access

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/stream"
)

// Secret has the keys of a source's or sink's Secret.
type Secret map[string]string

// Get returns a value without the byte order mark and line ending that editors add.
func (s Secret) Get(key string) string { return notation.Secret(s[key]) }

// HasTLS reports whether the Secret has any of the keys that TLS reads.
func (s Secret) HasTLS() bool { return s.Get("ca.crt")+s.Get("user.crt")+s.Get("user.key") != "" }

// TLS returns a configuration that trusts ca.crt, or else the system's authorities, and presents user.crt if the Secret has it.
func (s Secret) TLS() (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca := s.Get("ca.crt"); ca != "" {
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM([]byte(ca)) {
			return nil, stream.Problemf(stream.SecretUnusable, "the Secret's ca.crt has no certificate: want PEM")
		}
	}
	if cert, key := s.Get("user.crt"), s.Get("user.key"); cert+key != "" && s.Get("user.skip") != "true" {
		pair, err := tls.X509KeyPair([]byte(cert), []byte(key))
		if err != nil {
			return nil, stream.Problemf(stream.SecretUnusable, "the Secret's user.crt and user.key: want a certificate and its key in PEM: %v", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

// IsTLSRefusal reports whether either side has refused the other's certificate.
func IsTLSRefusal(err error) bool {
	var unverified *tls.CertificateVerificationError
	var alert *net.OpError
	return errors.As(err, &unverified) || errors.As(err, &alert) && alert.Op == "remote error"
}
