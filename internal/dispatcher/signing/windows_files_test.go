package signing

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/savedas"
)

func TestKeysFromWindowsAreReadLikeCleanKeys(t *testing.T) {
	file := filepath.Join(t.TempDir(), "slip.pem")
	want, err := SlipKeyFile(file)
	if err != nil {
		t.Fatal(err)
	}
	text, _ := os.ReadFile(file)
	for _, save := range []func(string) string{savedas.Notepad, savedas.PowerShell} {
		if got, err := ParseSlipKey([]byte(save(string(text)))); !want.Equal(got) {
			t.Errorf("another slip key: %v", err)
		}
		if _, err := Parse([]byte(save(strings.Repeat("A", 64) + "\n"))); err != nil {
			t.Error(err)
		}
	}
}
