package signing

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// This file generates and reads the key that signs routing slips, which tell a sidecar what to run. See colocate/wire.

// SlipKeyFile reads the Ed25519 private key in file. If the file does not exist, it generates a key pair, and writes the private
// key to file and the public key to file+".pub".
func SlipKeyFile(file string) (ed25519.PrivateKey, error) {
	b, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return makeFile(file)
	}
	if err != nil {
		return nil, fmt.Errorf("read slip key: %w", err)
	}
	key, err := ParseSlipKey(b)
	if err != nil {
		return nil, fmt.Errorf("read slip key %s: %w", file, err)
	}
	return key, nil
}

// ParseSlipKey parses a PEM-encoded PKCS #8 private key.
func ParseSlipKey(b []byte) (ed25519.PrivateKey, error) {
	block, _ := pem.Decode(notation.UTF8(b))
	if block == nil {
		return nil, errors.New("no PEM block; want a PKCS #8 Ed25519 private key")
	}
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, err
	}
	private, ok := key.(ed25519.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("a %T; want an Ed25519 private key", key)
	}
	return private, nil
}

// MakeSlipKey generates a PEM-encoded key pair. The private key is in PKCS #8 form, and the public key in PKIX form.
func MakeSlipKey() (private, public []byte, err error) {
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("make slip key: %w", err)
	}
	pkcs8, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, nil, fmt.Errorf("make slip key: %w", err)
	}
	pkix, err := x509.MarshalPKIXPublicKey(pub)
	if err != nil {
		return nil, nil, fmt.Errorf("make slip key: %w", err)
	}
	private = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: pkcs8})
	public = pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: pkix})
	return private, public, nil
}

func makeFile(file string) (ed25519.PrivateKey, error) {
	private, public, err := MakeSlipKey()
	if err != nil {
		return nil, err
	}
	// Write the public half first, so that a reader that finds the private half finds both.
	err = os.WriteFile(file+".pub", public, 0o644)
	if err == nil {
		err = os.WriteFile(file, private, 0o600)
	}
	if err != nil {
		return nil, fmt.Errorf("make slip key: %w", err)
	}
	return ParseSlipKey(private)
}
