package notation

import "testing"

func TestSecret_IsReadAsItWasTyped(t *testing.T) {
	for _, saved := range []string{"pä", "\ufeffpä\r\n", "\xff\xfep\x00\xe4\x00\r\x00\n\x00", "\xfe\xff\x00p\x00\xe4"} {
		if got := Secret(saved); got != "pä" {
			t.Errorf("%q is read as %q", saved, got)
		}
	}
}
