package sidecar

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"
)

// MakeCertificate returns a new key and a self-signed certificate for a pod's IP address, both in PEM. The certificate never expires. It
// does not need to, because dispatchers trust it only for that pod, and only while the pod exists.
func MakeCertificate(ip netip.Addr) (key, certificate []byte, err error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	template := &x509.Certificate{
		NotBefore:   time.Unix(0, 0),
		NotAfter:    time.Date(9999, time.December, 31, 23, 59, 59, 0, time.UTC), // means "never expires" (RFC 5280, 4.1.2.5)
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		IPAddresses: []net.IP{ip.AsSlice()},
	}
	template.Subject.CommonName = "sidestep sidecar"
	if certificate, err = x509.CreateCertificate(rand.Reader, template, template, &private.PublicKey, private); err != nil {
		return nil, nil, err
	}
	if key, err = x509.MarshalPKCS8PrivateKey(private); err != nil {
		return nil, nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}), nil
}

// serverTLS returns the server's TLS configuration, or nil if there is no certificate.
func serverTLS(c *tls.Certificate) *tls.Config {
	if c == nil {
		return nil
	}
	return &tls.Config{Certificates: []tls.Certificate{*c}, MinVersion: tls.VersionTLS13, NextProtos: []string{"http/1.1"}}
}

// optionalTLS is a connection that uses TLS only if the client starts a TLS handshake. The port must also serve plain HTTP, for
// the kubelet's probes, Prometheus and older dispatchers.
type optionalTLS struct {
	net.Conn
	config *tls.Config
	// The first Read detects TLS and sets these fields. Write can rely on them, because a server reads before it writes.
	in        io.Reader
	encrypted *tls.Conn // nil for a plaintext connection
}

// tlsHandshake is the first byte of a TLS connection. No HTTP request starts with it.
const tlsHandshake = 0x16

// Read implements net.Conn.
func (c *optionalTLS) Read(p []byte) (int, error) {
	if c.in == nil {
		var first [1]byte
		if _, err := io.ReadFull(c.Conn, first[:]); err != nil {
			return 0, err
		}
		c.in = io.MultiReader(strings.NewReader(string(first[:])), c.Conn)
		if first[0] == tlsHandshake {
			c.encrypted = tls.Server(&readFrom{c.Conn, c.in}, c.config)
			c.in = c.encrypted
		}
	}
	return c.in.Read(p)
}

// Write implements net.Conn.
func (c *optionalTLS) Write(p []byte) (int, error) {
	if c.encrypted != nil {
		return c.encrypted.Write(p)
	}
	return c.Conn.Write(p)
}

// CloseWrite closes the sending side of the underlying connection. conn.Close calls it before draining an unread request.
func (c *optionalTLS) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// readFrom is a net.Conn that reads from another reader. It lets the TLS server see the first byte, which we consumed to detect TLS.
type readFrom struct {
	net.Conn
	in io.Reader
}

func (c *readFrom) Read(p []byte) (int, error) { return c.in.Read(p) }

// stepTLS is the configuration for steps with an https address. Their certificates are not checked: the
// dispatcher has authenticated the pod, and nobody can come between two of its containers on loopback.
func stepTLS(string) (*tls.Config, error) {
	return &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: true}, nil
}

// urlWithTLS builds an https URL from a step's host name and its port in the pod. The host name lets the step choose a certificate.
func urlWithTLS(host string, port uint16, path string) string {
	name, _, err := net.SplitHostPort(host)
	if err != nil {
		name = strings.Trim(host, "[]")
	}
	if name == "" {
		name = "localhost"
	}
	return "https://" + net.JoinHostPort(name, strconv.Itoa(int(port))) + path
}

// dialStep connects to an allowed port on loopback, whatever the host of the address is.
func (s *Sidecar) dialStep(ctx context.Context, network, address string) (net.Conn, error) {
	_, port, _ := net.SplitHostPort(address)
	for _, st := range s.steps {
		if st.name == port {
			d := net.Dialer{Timeout: s.client.DialTimeout}
			return d.DialContext(ctx, network, st.address)
		}
	}
	return nil, fmt.Errorf("%w: %s", errPort, port)
}
