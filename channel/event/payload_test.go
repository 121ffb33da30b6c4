package event

import "testing"

func TestPassingOn_KeepsTypeAndEncoding(t *testing.T) {
	t.Parallel()
	linked := mustDecode(t, binary("content-type", "text/csv", "content-encoding", "gzip"), "")
	for named, want := range map[string]string{
		"": "text/csv", "text/html; charset=utf-8": "text/csv", "Application/JSON": "text/csv", "application/vnd.orders": "application/vnd.orders",
	} {
		got := mustDecode(t, binary("content-type", named), "").PassingOn(linked)
		if got.DataContentType != want || got.ContentEncoding() != "gzip" {
			t.Errorf("an answer of type %q: got %q in %q, want %q in gzip", named, got.DataContentType, got.ContentEncoding(), want)
		}
	}
}
