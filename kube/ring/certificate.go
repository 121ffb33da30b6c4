package ring

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"time"
)

// certificateLife is how long a certificate is valid. It is long, to give operators time to notice that rotation has stopped.
const certificateLife = 365 * 24 * time.Hour

// Certificates returns a Ring of self-signed server certificates for the given host. Their client is the API server, which trusts
// them directly through the webhook's caBundle.
func Certificates(host string) *Ring {
	return certificates([]string{host}, x509.ExtKeyUsageServerAuth)
}

// Members returns a Ring for a certificate that several servers share. It is valid for all the given hosts, and also as a client
// certificate between the servers.
func Members(hosts ...string) *Ring {
	return certificates(hosts, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth)
}

func certificates(hosts []string, usage ...x509.ExtKeyUsage) *Ring {
	return &Ring{
		Make:   func(now time.Time) ([]byte, error) { return makeCertificate(hosts, usage, now) },
		Public: publicCertificate,
		Usable: func(key []byte, now time.Time) error {
			c, err := ParseCertificate(key)
			if err != nil {
				return err
			}
			if !now.Before(c.Leaf.NotAfter) {
				return fmt.Errorf("has expired at %v", c.Leaf.NotAfter)
			}
			for _, host := range hosts {
				if err := c.Leaf.VerifyHostname(host); err != nil {
					return err
				}
			}
			return nil
		},
		Age:     30 * 24 * time.Hour,
		Overlap: 10 * time.Minute,
	}
}

// ParseCertificate parses a PEM certificate and private key, as stored by the Certificates and Members rings.
func ParseCertificate(key []byte) (*tls.Certificate, error) {
	c, err := tls.X509KeyPair(key, key)
	if err != nil {
		return nil, err
	}
	return &c, nil
}

func makeCertificate(hosts []string, usage []x509.ExtKeyUsage, now time.Time) ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 120))
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber: serial,
		Subject:      pkix.Name{Organization: []string{"sidestep"}},
		NotBefore:    now.Add(-time.Hour), // allow for clock skew
		NotAfter:     now.Add(certificateLife),
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  usage,
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...), nil
}

func publicCertificate(key []byte) ([]byte, error) {
	for b := key; ; {
		block, rest := pem.Decode(b)
		switch {
		case block == nil:
			return nil, errors.New("no certificate")
		case block.Type == "CERTIFICATE":
			return pem.EncodeToMemory(block), nil
		}
		b = rest
	}
}
