package replica

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestKeptDeadLettersAreListedForWhoeverAsks(t *testing.T) {
	step := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "cannot be paid", http.StatusUnprocessableEntity)
	}))
	defer step.Close()
	c, e := config(t)
	r, stop, done := serve(t, c, e, step.URL+"/pay")
	events, _, admin := r.Addresses()
	for range 2 {
		if got := post(t, http.DefaultClient, "http://"+events); got != http.StatusAccepted {
			t.Fatalf("answered %d", got)
		}
	}
	list := func(query string) (all []channel.DeadLetter) {
		t.Helper()
		resp, err := http.Get("http://" + admin + "/debug/dead-letters" + query)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		for lines := json.NewDecoder(resp.Body); ; {
			var l channel.DeadLetter
			err := lines.Decode(&l)
			if err == io.EOF {
				return all
			}
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, l)
		}
	}
	await.For(t, "two dead letters", func() bool { return len(list("")) >= 2 })
	l := list("?channel=n/c&subscription=n/s&limit=1")
	if len(l) != 1 || l[0].ID != "1" || l[0].Status != 422 || l[0].Attempts != 1 || l[0].Destination != step.URL+"/pay" ||
		!strings.Contains(l[0].Answer, "cannot be paid") {
		t.Errorf("listed are %+v", l)
	}
	for _, other := range []string{"?channel=n/other", "?subscription=n/other"} {
		if l := list(other); len(l) > 0 {
			t.Errorf("%s: %+v", other, l)
		}
	}
	for _, bad := range []string{"0", "-1", "x", "1001"} {
		if got := get(t, "http://"+admin+"/debug/dead-letters?limit="+bad); got != http.StatusBadRequest {
			t.Errorf("limit=%s: answered %d", bad, got)
		}
	}
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
