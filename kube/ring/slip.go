package ring

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
)

// Slips returns the key rotation for routing slips, the signed lists of steps that dispatchers send to sidecars. The overlap of old and
// new keys must cover a kubelet's volume update (two minutes) plus a slip's lifetime (five minutes).
func Slips() *Ring {
	return &Ring{
		Make: func(time.Time) ([]byte, error) {
			private, _, err := signing.MakeSlipKey()
			return private, err
		},
		Public: publicSlipKey,
		Usable: func(key []byte, _ time.Time) error {
			_, err := signing.ParseSlipKey(key)
			return err
		},
		Age:     90 * 24 * time.Hour,
		Overlap: 10 * time.Minute,
	}
}

func publicSlipKey(key []byte) ([]byte, error) {
	private, err := signing.ParseSlipKey(key)
	if err != nil {
		return nil, err
	}
	public, ok := private.Public().(ed25519.PublicKey)
	if !ok {
		return nil, errors.New("no Ed25519 key")
	}
	der, err := x509.MarshalPKIXPublicKey(public)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), nil
}
