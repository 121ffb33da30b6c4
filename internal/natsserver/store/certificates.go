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

// The files in the folder of Config.Certificates. A mounted Secret changes while the store runs.
const (
	// CertificateFile holds the certificate that all members of a store show, and its key.
	CertificateFile = "tls.pem"
	// TrustFile holds the certificates that clients and members trust: that certificate, and while it
	// is renewed the next or the former one as well.
	TrustFile = "ca.crt"
	// ModeFile says whether TLS is required: see Required.
	ModeFile = "tls"
)

// Required in the ModeFile ends the time in which clients and members that know nothing of
// TLS are served, too.
const Required = "required"

// certificates holds the folder's current certificates.
type certificates struct {
	folder string
	now    atomic.Pointer[certified]
}

type certified struct {
	pair     *tls.Certificate // nil: there is none yet
	trusted  *x509.CertPool
	content  []byte // of all files
	required bool
}

// load reads the folder. An error leaves the previous certificates.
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

// forClients asks for the certificate at each connection, so that a new one needs no more.
func (c *certificates) forClients() *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS12,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return c.show() },
	}
}

// forMembers returns the TLS configuration between members: each shows the certificate that all
// have. It returns nil while some members may not know TLS.
func (c *certificates) forMembers() *tls.Config {
	if !c.now.Load().required {
		return nil
	}
	return &tls.Config{
		MinVersion:           tls.VersionTLS13,
		GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return c.show() },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return c.show() },
		// The trusted certificates change, and to load the server's options again for it would cut off
		// all clients: so believe looks at the certificate, on both sides.
		ClientAuth:         tls.RequireAnyClientCert,
		InsecureSkipVerify: true, // VerifyConnection does it
		VerifyConnection:   c.believe,
	}
}

// believe reports whether the other side is a member.
func (c *certificates) believe(s tls.ConnectionState) error {
	now := c.now.Load()
	if now.pair == nil || len(s.PeerCertificates) == 0 {
		return errNoCertificate
	}
	o := x509.VerifyOptions{Roots: now.trusted, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	if names := now.pair.Leaf.DNSNames; len(names) > 0 {
		o.DNSName = names[0] // all members share one certificate, regardless of their names
	}
	_, err := s.PeerCertificates[0].Verify(o)
	return err
}
