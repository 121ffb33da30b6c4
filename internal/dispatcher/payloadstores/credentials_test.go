package payloadstores

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/sidestep-dev/sidestep/internal/testing/savedas"
)

func TestCredentialsFromWindowsLogIn(t *testing.T) {
	account, _ := nkeys.CreateAccount()
	user, _ := nkeys.CreateUser()
	public, _ := user.PublicKey()
	seed, _ := user.Seed()
	token, _ := jwt.NewUserClaims(public).Encode(account)
	text, _ := jwt.FormatUserConfig(token, seed)
	file := filepath.Join(t.TempDir(), "user.creds")
	if err := os.WriteFile(file, []byte(savedas.PowerShell(string(text))), 0o600); err != nil {
		t.Fatal(err)
	}
	var o nats.Options
	if err := credentialsIn(file)(&o); err != nil {
		t.Fatal(err)
	}
	got, _ := o.UserJWT()
	if signature, err := o.SignatureCB([]byte("nonce")); got != token || user.Verify([]byte("nonce"), signature) != nil {
		t.Errorf("a wrong JWT or signature: %v", err)
	}
}
