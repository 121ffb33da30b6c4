package adminapi

import "testing"

func TestAChannelNamesWhatIsPaused(t *testing.T) {
	t.Parallel()
	all := []string{"a", "b", "c"}
	for _, tt := range []struct {
		was    string
		some   []string
		paused bool
		want   string
	}{
		{"", []string{"b"}, true, "b"},
		{"b", []string{"b"}, true, "b"},
		{"b", []string{"a", "c"}, true, "a,b,c"},
		{"a, b", []string{"a"}, false, "b"},
		{"b", []string{"b"}, false, ""},
		{"true", []string{"b"}, false, "a,c"},
		{"true", all, false, ""},
		{"gone,a", []string{"c"}, true, "a,c"},
	} {
		if got := SetPaused(tt.was, all, tt.some, tt.paused); got != tt.want {
			t.Errorf("%q with %v paused %t: got %q, want %q", tt.was, tt.some, tt.paused, got, tt.want)
		}
	}
	for annotation, want := range map[string]bool{"": false, "a": true, "ab": false, "b,a": true, "b, a": true, "true": true} {
		if IsPaused(annotation, "a") != want {
			t.Errorf("%q: %t", annotation, !want)
		}
	}
}
