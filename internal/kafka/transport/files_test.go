package transport

import (
	"crypto/x509"
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/savedas"
)

func TestFilesFromWindowsAreReadLikeCleanFiles(t *testing.T) {
	s := httptest.NewTLSServer(nil)
	s.Close()
	key, err := x509.MarshalPKCS8PrivateKey(s.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	for _, save := range []func(string) string{savedas.Notepad, savedas.PowerShell} {
		file := func(text []byte) string {
			name := filepath.Join(t.TempDir(), "file")
			if err := os.WriteFile(name, []byte(save(string(text))), 0o600); err != nil {
				t.Fatal(err)
			}
			return name
		}
		if got, err := secretIn("password", file([]byte("sésame\n"))); got != "sésame" {
			t.Errorf("got the password %q, %v", got, err)
		}
		cert := file(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
		files := TLSFiles{CA: cert, Cert: cert, Key: file(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))}
		if _, err := files.Config(); err != nil {
			t.Error(err)
		}
	}
}
