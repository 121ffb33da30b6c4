package event

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestADelayBecomesATime(t *testing.T) {
	t.Parallel()
	for _, value := range []string{"PT10M", "10m", "600s"} {
		before := time.Now()
		e := mustDecode(t, binary("ce-deliverafter", value), "x")
		if early, late := before.Add(10*time.Minute), time.Now().Add(10*time.Minute); e.DeliverAt().Before(early) || e.DeliverAt().After(late) {
			t.Errorf("%s: delivered at %v, want within %v and %v", value, e.DeliverAt(), early, late)
		}
		if e.Get("deliverafter") != "" {
			t.Error("the delay would begin anew at the next step")
		}
		if again := resend(t, e); !again.DeliverAt().Equal(e.DeliverAt()) {
			t.Errorf("%v on its way became %v", e.DeliverAt(), again.DeliverAt())
		}
	}
}

func TestACopyOfADeliveredEventIsPutOffAgain(t *testing.T) {
	t.Parallel()
	for _, was := range []string{time.Now().Format(time.RFC3339Nano), "2026-01-02T03:04:05Z", ""} {
		for _, kv := range [][]string{{"ce-deliverat", was, "ce-deliverafter", "10m"}, {"ce-deliverafter", "10m", "ce-deliverat", was}} {
			e := mustDecode(t, binary(kv...), "x")
			if left := time.Until(e.DeliverAt()); left < 5*time.Minute || left > 10*time.Minute || e.Get("deliverafter") != "" {
				t.Errorf("%q: delivered in %v with %v, want in 10 minutes", kv, left, e.Attributes)
			}
		}
	}
}

func TestWhenToDeliver(t *testing.T) {
	t.Parallel()
	at := time.Now().Add(time.Hour).UTC().Truncate(time.Second)
	body := `{"specversion":"1.0","id":"1","source":"/s","type":"t","deliverat":"` + strings.ToLower(at.Format(time.RFC3339)) + `"}`
	if e := mustDecode(t, structured(), body); !e.DeliverAt().Equal(at) {
		t.Errorf("got %v, want %v", e.DeliverAt(), at)
	}
	for _, none := range [][]string{nil, {"ce-deliverat", ""}, {"ce-deliverafter", ""}} {
		if e := mustDecode(t, binary(none...), ""); !e.DeliverAt().IsZero() {
			t.Errorf("%q: %v", none, e.DeliverAt())
		}
	}
}

func TestWhenToDeliverIsRefused(t *testing.T) {
	t.Parallel()
	soon := time.Now().Add(time.Hour).Format(time.RFC3339)
	for _, test := range []struct {
		kv   []string
		want string
	}{
		{[]string{"ce-deliverafter", "10"}, "such as PT10M"},
		{[]string{"ce-deliverafter", "-10m"}, "such as PT10M"},
		{[]string{"ce-deliverat", "tomorrow"}, "RFC 3339"},
		{[]string{"ce-deliverat", "2999-01-01T00:00:00Z"}, "within 366 days"},
		{[]string{"ce-deliverafter", "P200Y"}, "within 366 days"},
		{[]string{"ce-deliverafter", "10m", "ce-deliverat", soon}, "want one of them"},
	} {
		_, err := FromHTTP(binary(test.kv...), nil)
		if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%q: got %v, want %q", test.kv, err, test.want)
		}
	}
}

// A stored record must stay readable even if its deliverat or deliverafter is invalid, since older releases did not check them.
func TestRecordsAreReadWhateverTheySayOfDelivery(t *testing.T) {
	t.Parallel()
	e := mustDecode(t, binary(), "x").With(Attribute{deliverAt, "whenever"}, Attribute{deliverAfter, "soon"})
	r := ToRecord(e)
	got, err := FromRecord(&r)
	if err != nil || !got.DeliverAt().IsZero() {
		t.Fatal(got, err)
	}
}
