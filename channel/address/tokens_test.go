package address

import "testing"

func TestTokens_HideEchoesAndKeepNames(t *testing.T) {
	const echo = `["processOrderRequest", "ORD-2026-0001", 731942004711, "Zx81+Kq0PmN7", "Zx81%252BKq0PmN7", "Zx81%2BK`
	const want = `["processOrderRequest", "ORD-2026-0001", 999999999999, "xxxxxxxxxxxx", "xxxxxxxxxxxxxxxx", "xxxxxxxx`
	data := []byte(echo)
	got := TokensOf("https://h/processOrderRequest/ORD-2026-0001/731942004711?sig=Zx81%2BKq0PmN7").Hide(data)
	if string(got) != want || string(data) != echo {
		t.Errorf("got %s, and the original is now %s", got, data)
	}
}
