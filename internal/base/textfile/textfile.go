// Package textfile reads passwords, keys and certificates in the encodings in which people save them.
package textfile

import (
	"cmp"
	"crypto/tls"
	"os"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// Read is like os.ReadFile, and decodes the content with notation.UTF8.
func Read(name string) ([]byte, error) {
	content, err := os.ReadFile(name)
	return notation.UTF8(content), err
}

// KeyPair is like tls.LoadX509KeyPair, and reads the files with Read.
func KeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, certErr := Read(certFile)
	key, keyErr := Read(keyFile)
	if err := cmp.Or(certErr, keyErr); err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}
