package scope

import "testing"

// The hashes must be stable across upgrades, because steps remember keys and records store scopes.
func TestScopesAndKeysNeverChange(t *testing.T) {
	s := Within(Of("/shop", "order-1"), "flow")
	if key := Key(s, "charge"); s != "pxvFLmAm_QLM-frm6W3KDg" || key != "44481873-a938-856e-a303-404c9e9af2f8" {
		t.Errorf("got the scope %s and the key %s", s, key)
	}
}

func TestTextsDoNotRunIntoEachOther(t *testing.T) {
	seen := map[string]bool{}
	for _, s := range []string{Of("a", "bc"), Of("ab", "c"), Of("abc"), Of("abc", ""), Within("a", "bc")} {
		if seen[s] || len(s) != Length {
			t.Errorf("%q is not a scope of its own", s)
		}
		seen[s] = true
	}
}
