package workflow

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
)

// declined returns a 402 response of size bytes. It ends with the word "card", so a test can tell whether the body was truncated.
func declined(size int) Outcome {
	return Outcome{
		Status: 402, Header: map[string]string{"retry-after": "7", "set-cookie": "session"},
		Message: Message{ContentType: "application/json", Data: []byte(`{"a":"` + strings.Repeat("x", size-21) + `","why":"card"}`)},
	}
}

func catching(catch string) string {
	return "a: {try: [b: {" + post("/", "1") + "}], catch: {" + catch + "}}"
}

func TestACatchHasTheWholeRefusal(t *testing.T) {
	t.Parallel()
	p := mustParse(t, header+"do: ["+catching(`retry: {delay: {seconds: '${ $error.headers["retry-after"] | tonumber }'}, limit: {attempt: {count: 1}}},
  do: [c: {wait: PT1H}, d: {set: '$error | [.headers, (.detail | length, .[-6:])]'}]`)+"]")
	for size, want := range map[int]string{1000: `1000,"card\"}"]`, MaxRefusal: `65536,"card\"}"]`, 2 * MaxRefusal: `65536,"xxxxxx"]`} {
		w := world{saves: true, perform: func(*Effect) Outcome { return declined(size) }}
		if step, _ := w.start(p, ""); describe(step) != `[{"retry-after":"7"},`+want || w.calls[1] != "7 /" {
			t.Errorf("%d bytes: got %s after %q", size, describe(step), w.calls)
		}
	}
}

func TestSendersSeeOnlyTheBeginningOfARefusal(t *testing.T) {
	t.Parallel()
	for _, task := range []string{
		"a: {" + post("/", "1") + "}", catching("errors: {with: {status: 500}}"), catching("retry: {limit: {attempt: {count: 1}}}"),
		catching("do: [c: {raise: {error: {type: mine, status: 402, detail: '${ $error.detail }'}}}]"),
	} {
		w := world{saves: true, perform: func(*Effect) Outcome { return declined(1000) }}
		step, r := w.start(mustParse(t, header+"do: ["+task+"]"), "")
		reported := step.Fault.Error() + string(step.Fault.JSON())
		if !step.Fault.Raised() {
			reported += string(r.Save()) // check the saved run too, because it ends up in a dead letter
		}
		if len(step.Fault.Detail) != faults.MaxDetail || strings.Contains(reported, "card") || strings.Contains(reported, "retry-after") {
			t.Errorf("%s: got %s", task, reported)
		}
	}
}

func TestManyRefusalsAreBoundedAndCharged(t *testing.T) {
	t.Parallel()
	const loop = "metadata: {sidestep.dev/parallel: 16}, for: {in: '[range(16)]'}, do: "
	r, _ := mustParse(t, header+"do: [o: {"+loop+"[i: {"+loop+"["+catching("do: [c: {wait: PT1H}]")+"]}]}]").Start("run", Message{})
	step := r.Advance(time.Now)
	for ; len(step.Effects) > 0; step = r.Advance(time.Now) {
		for _, e := range step.Effects {
			r.Deliver(e, declined(MaxRefusal))
		}
	}
	if saved := len(r.Save()); step.Fault != nil || r.Memory() < MaxData || saved > MaxData+MaxData/4 {
		t.Errorf("got %v, with %d KiB charged and %d saved", step.Fault, r.Memory()>>10, saved>>10)
	}
}

func TestACatchGoesOnAfterAnEarlierReleaseHasDroppedItsRefusal(t *testing.T) {
	t.Parallel()
	clock := func() time.Time { return epoch }
	r, _ := mustParse(t, header+"do: ["+catching("do: [c: {wait: PT1H}, d: {set: '$error.detail | length'}]")+"]").Start("run", Message{})
	r.Deliver(r.Advance(clock).Effects[0], declined(1000))
	r.Advance(clock)
	r, err := Restore(regexp.MustCompile(`,"refusal":.*?"7"}}`).ReplaceAll(r.Save(), nil), Compile)
	if err != nil {
		t.Fatal(err)
	}
	if step, _ := (&world{now: epoch}).finish(r); describe(step) != "512" {
		t.Errorf("got %s", describe(step))
	}
}

func TestErrorsMatchByTheSpecificationsTypeAndByTheFormerOne(t *testing.T) {
	t.Parallel()
	token := func(status int) error {
		_, access := sent(t, firstRequest(t, loggingIn("oauth2: {use: my-idp}")), granted)
		_, err := access.FetchToken(func(*Request) (*Outcome, error) { return &Outcome{Status: status}, nil })
		return err
	}
	for _, c := range []struct {
		err          error
		filter, want string // want is "" if the error is not caught
	}{
		{SecretError("none"), "authorization, status: 403", "authorization"},
		{SecretError("none"), "configuration, status: 400", "authorization"},
		{SecretError("none"), "configuration, status: 403", ""},
		{ConfigurationError("no host"), "authorization", ""},
		{token(502), "communication, status: 502", "communication"},
		{token(502), "authentication, status: 401", "communication"},
		{token(404), "communication, status: 500", "communication"},
		{token(400), "authentication, status: 401", "authentication"},
		{token(401), "communication", ""},
	} {
		w := world{saves: true, perform: func(*Effect) Outcome { return Outcome{Err: c.err} }}
		catch := "errors: {with: {type: https://serverlessworkflow.io/spec/1.0.0/errors/" + c.filter + "}}, do: [c: {set: $error.type}]"
		step, _ := w.start(mustParse(t, header+"do: ["+catching(catch)+"]"), "")
		if got := strings.TrimPrefix(strings.Trim(string(step.Output), `"`), faults.StandardTypes); got != c.want {
			t.Errorf("%+v: got %s", c, describe(step))
		}
	}
}

func TestAComparisonWithTheOtherDomainIsNoted(t *testing.T) {
	t.Parallel()
	const other = `"https://serverlessworkflow.io/spec/1.0.0/errors/timeout"`
	for catch, want := range map[string]string{
		"when: '$error.type == " + other + "'":                                           "catch.when",
		"as: e, retry: {exceptWhen: '$e | .type | IN(" + other + ")'}":                   "catch.retry.exceptWhen",
		`do: [c: {if: '$error["type"] != ` + other + "', set: '1'}]":                     "catch.do[0].c.if",
		"when: '$error.type | IN(" + other + `, "` + faults.StandardTypes + `timeout")'`: "[]",
		"do: [c: {set: '{type: " + other + "}'}]":                                        "[]",
	} {
		if got := fmt.Sprint(mustParse(t, header+"do: ["+catching(catch)+"]").ErrorComparisons); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", catch, got, want)
		}
	}
}
