package recording

import (
	"strings"
	"testing"
	"unsafe"
)

func TestAPageKeepsNoSliceOfALongerText(t *testing.T) {
	long, p := strings.Repeat("order-12", 100), new(Page)
	p.Label("part", long[:8])
	for _, kept := range []string{p.entry.Labels["part"], cut(long[:8], maxTextBytes)} {
		if kept != "order-12" || unsafe.StringData(kept) == unsafe.StringData(long) {
			t.Errorf("%q is not a copy of the slice", kept)
		}
	}
}
