package workflow

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func parseLimited(limit string) (*Program, error) {
	return Parse([]byte("document: {dsl: '1.0.3', namespace: n, name: w, version: '1.0.0'}\n" +
		"do: [a: {call: http, with: {method: get, endpoint: 'http://a'}, metadata: {sidestep.dev/limit: " + limit + "}}]"))
}

func TestMistakesInACallLimitAreNamed(t *testing.T) {
	for limit, want := range map[string]string{
		"20/s": "want fields such as", "{rate: 1}": "name", "{name: a/b}": "want a name", "{name: a, rate: 0}": "such as 20/s",
		"{name: a, maxInFlight: 1}": "max-in-flight", "{name: a, max-in-flight: 0}": "from 1 to 1024", "{name: a, by: customer}": "customer",
	} {
		if _, err := parseLimited(limit); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", limit, err, want)
		}
	}
}

func TestTheKeyOfACallLimitIsStoredWithItsRun(t *testing.T) {
	p, err := parseLimited("{name: a, by: '${ .k }', rate: 30/m, max-in-flight: 5}")
	if err != nil {
		t.Fatal(err)
	}
	if got := LimitsIn(p.Text); !slices.Equal(got, []Limit{{Name: "a", Rate: 0.5, MaxInFlight: 5}}) {
		t.Errorf("got %+v", got)
	}
	for value, want := range map[string]string{
		"1040": "1040", "1040.0": "1040", `"1.0"`: "1.0", "null": "", `"` + strings.Repeat("k", 40_000) + `"`: strings.Repeat("k", 60),
	} {
		r, _ := p.Start("1", Message{ContentType: "application/json", Data: []byte(`{"k": ` + value + "}")})
		r.Advance(time.Now)
		if r, err = Restore(r.Save(), Compile); err != nil {
			t.Fatal(err)
		}
		if got, _, _ := strings.Cut(r.Advance(time.Now).Effects[0].LimitKey, "..."); got != want {
			t.Errorf("%.20s has the key %.100q", value, got)
		}
	}
}
