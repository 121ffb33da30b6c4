package store

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
)

// Names of the files in the Config.Certificates directory. They come from a mounted Secret, and can change at run time.
const (
	// CertificateFile holds the certificate and key that all members of a store share.
	CertificateFile = "tls.pem"
	// TrustFile holds the certificates that clients and servers trust. During a renewal it has both the old and the new one.
	TrustFile = "ca.crt"
	// ModeFile says whether TLS is required: see Required.
	ModeFile = "tls"
)

// Required is the content of ModeFile that makes the store reject clients and members without TLS.
const Required = "required"

// certificates holds the folder's current certificates.
type certificates struct {
	folder string
	now    atomic.Pointer[certified]
}

type certified struct {
	pair     *tls.Certificate // nil until a certificate is available
	trusted  *x509.CertPool
	content  []byte // all files concatenated, to detect changes
	required bool
}

// load rereads the certificate files. On error, the previous certificates stay in use.
func (c *certificates) load() (changed bool, err error) {
	var content [][]byte
	for _, name := range []string{CertificateFile, TrustFile, ModeFile} {
		b, err := os.ReadFile(filepath.Join(c.folder, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, fmt.Errorf("read certificates: %w", err)
		}
		content = append(content, b)
	}
	next := &certified{content: bytes.Join(content, []byte{0})}
	was := c.now.Load()
	if was != nil && bytes.Equal(was.content, next.content) {
		return false, nil
	}
	if len(content[0]) > 0 || len(content[1]) > 0 {
		pair, err := tls.X509KeyPair(content[0], content[0])
		if err != nil {
			return false, fmt.Errorf("read certificate %s: %w", filepath.Join(c.folder, CertificateFile), err)
		}
		next.pair, next.trusted = &pair, x509.NewCertPool()
		if !next.trusted.AppendCertsFromPEM(content[1]) {
			return false, fmt.Errorf("file %s holds no certificate (PEM)", filepath.Join(c.folder, TrustFile))
		}
		next.required = string(bytes.TrimSpace(content[2])) == Required
	}
	c.now.Store(next)
	return true, nil
}

var errNoCertificate = errors.New("there is no certificate yet")

func (c *certificates) show() (*tls.Certificate, error) {
	if pair := c.now.Load().pair; pair != nil {
		return pair, nil
	}
	return nil, errNoCertificate
}

// forClients returns the TLS configuration for clients. It looks up the certificate per connection, so a renewal needs no reload.
func (c *certificates) forClients() *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS12,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return c.show() },
	}
}

// forMembers returns the mutual TLS configuration between the store's servers, which share one certificate. It is nil while TLS is still
// optional, because some servers may not support TLS yet.
func (c *certificates) forMembers() *tls.Config {
	if !c.now.Load().required {
		return nil
	}
	return &tls.Config{
		MinVersion:           tls.VersionTLS13,
		GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return c.show() },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return c.show() },
		// Verify peers in verifyMember, not with a fixed CA pool. Replacing a pool at each renewal would need a server reload, which
		// disconnects all clients.
		ClientAuth:         tls.RequireAnyClientCert,
		InsecureSkipVerify: true, // VerifyConnection verifies the peer instead
		VerifyConnection:   c.verifyMember,
	}
}

// verifyMember returns an error unless the peer presents a trusted member certificate.
func (c *certificates) verifyMember(s tls.ConnectionState) error {
	now := c.now.Load()
	if now.pair == nil || len(s.PeerCertificates) == 0 {
		return errNoCertificate
	}
	o := x509.VerifyOptions{Roots: now.trusted, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	if names := now.pair.Leaf.DNSNames; len(names) > 0 {
		o.DNSName = names[0] // Expect our own DNS name, because all servers of the store share one certificate.
	}
	_, err := s.PeerCertificates[0].Verify(o)
	return err
}
