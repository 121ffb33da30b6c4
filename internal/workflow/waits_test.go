package workflow

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// waitingRun drives a run, saving and restoring it before each Advance. Each HTTP call of the run awaits a late answer that is
// named after the call's URL path.
type waitingRun struct {
	t    *testing.T
	p    *Program
	run  *Run
	now  time.Time
	step Step
	keys []string
}

func startWaitingRun(t *testing.T, tasks, input string) *waitingRun {
	m := &waitingRun{t: t, p: mustParse(t, header+"do: ["+tasks+"]"), now: epoch}
	var err error
	if m.run, err = m.p.Start("run", Message{Data: []byte(input)}); err != nil {
		t.Fatal(err)
	}
	return m.after(0)
}

// after moves the clock forward by d and advances the run.
func (m *waitingRun) after(d time.Duration) *waitingRun {
	for m.now = m.now.Add(d); ; {
		var err error
		if m.run, err = Restore(m.run.Save(), Compile); err != nil {
			m.t.Fatal(err)
		}
		if m.step = m.run.Advance(func() time.Time { return m.now }); len(m.step.Effects) == 0 {
			return m
		}
		e := m.step.Effects[0]
		var choices []string
		if e.Request.URL.Path == "/choose" {
			choices = []string{"yes", "no"}
		}
		m.keys = append(m.keys, e.Key)
		m.run.Promise(e, e.Request.URL.Path, m.now.Add(e.AnswersWithin), choices)
	}
}

// event posts a Broker event to the run for each filter that it matches. sent is the event's time, relative to the start.
func (m *waitingRun) event(sent time.Duration, id, eventType, data string) *waitingRun {
	message := Message{Data: []byte(data), Attributes: map[string]string{"id": id, "type": eventType, "subject": "7"}}
	for _, f := range m.p.Filters {
		again, err := CompileFilter(f.Text)
		if err != nil {
			m.t.Fatal(err)
		}
		for _, name := range again.Names(message, time.Now, nil, nil) {
			m.run.Post(Mail{For: name, At: epoch.Add(sent), Event: id, Message: message})
		}
	}
	return m
}

func (m *waitingRun) choice(sent time.Duration, path, choice string) *waitingRun {
	m.run.Post(Mail{For: path, At: epoch.Add(sent), Choice: &choice})
	return m
}

func (m *waitingRun) is(want string) *waitingRun {
	m.t.Helper()
	got := describe(m.step)
	if got == "" {
		got = fmt.Sprint(len(m.step.Waits), " waits")
	}
	if !strings.HasPrefix(got, want) {
		m.t.Errorf("got %s, want %s", got, want)
	}
	return m
}

func asks(path string) string {
	return "metadata: {sidestep.dev/answers-within: 1h}, " + post(path, ".")
}

const forOrder = `{with: {type: cancel}, correlate: {order: {from: .data.order, expect: '${ .order }'}}}`

func TestListens(t *testing.T) {
	t.Parallel()
	const one = "a: {listen: {to: {one: " + forOrder + "}}}"
	startWaitingRun(t, one, `{"order":7}`).is("1 waits").
		event(0, "a", "cancel", `{"order":8}`).event(0, "b", "other", `{"order":7}`).event(0, "c", "cancel", `[`).after(0).is("1 waits").
		event(0, "d", "cancel", `{"order":"7"}`).after(0).is(`[{"order":"7"}]`)
	startWaitingRun(t, one, `{}`).is("400 task /do/0/a: Expression failed: correlate.expect is null")
	startWaitingRun(t, "a: {listen: {read: envelope, to: {any: []}}, output: {as: '.[0].id'}}", "").event(0, "a", "t", "1").after(0).is(`"a"`)
	startWaitingRun(t, "a: {listen: {read: raw, to: {one: {with: {subject: '${ . == \"7\" }', data: '${ . > 1 }'}}}}}", "").
		event(0, "a", "t", "1").after(0).is("1 waits").event(0, "b", "t", "2").after(0).is(`["Mg=="]`)
	startWaitingRun(t, "a: {listen: {to: {all: [with: {type: x}, with: {type: y}]}}}", "").is("2 waits").
		event(0, "a", "y", "1").after(0).is("1 waits").event(0, "b", "y", "2").event(0, "c", "x", "3").after(0).is("[3,1]")
	startWaitingRun(t, "a: {listen: {to: {any: [with: {type: x}, with: {type: y}]}}}", "").
		event(2, "a", "x", "1").event(1, "b", "y", "2").after(time.Second).is("[2]")
}

func TestARunTakesAnEventOnceAndKeepsEarlyOnesForAWhile(t *testing.T) {
	t.Parallel()
	const twice = "a: {for: {in: [1, 2]}, do: [b: {listen: {to: {any: [with: {type: x}, with: {subject: 7}]}}}, c: {wait: PT5M}]}"
	startWaitingRun(t, twice, "").event(0, "a", "x", "1").after(0).event(0, "a", "x", "1").after(5 * time.Minute).is("2 waits")
	startWaitingRun(t, twice, "").event(0, "a", "x", "1").event(1, "b", "x", "2").after(0).after(5 * time.Minute).after(5 * time.Minute).is("[2]")
	startWaitingRun(t, twice, "").event(0, "a", "x", "1").event(1, "b", "x", "2").after(0).after(EarlyEvent + time.Second).is("2 waits")
}

func TestWhatWasSentFirstWinsHoweverLateTheRunHearsOfIt(t *testing.T) {
	t.Parallel()
	race := "a: {timeout: {after: PT30M}, fork: {compete: true, branches: [b: {" + asks("/ask") + "}, c: {listen: {to: {one: " + forOrder + "}}}]}}"
	start := func() *waitingRun { return startWaitingRun(t, race, `{"order":7}`).is("2 waits") }
	start().choice(time.Minute, "/ask", "yes").event(time.Second, "a", "cancel", `{"order":7}`).after(24 * time.Hour).is(`[{"order":7}]`)
	start().event(time.Minute, "a", "cancel", `{"order":7}`).choice(time.Second, "/ask", "yes").after(24 * time.Hour).is(`{"answer":"yes"}`)
	start().choice(31*time.Minute, "/ask", "yes").after(time.Hour).is("408")
}

func TestABrokenPromiseIsAskedForAnewAndAKeptOneIsNot(t *testing.T) {
	t.Parallel()
	m := startWaitingRun(t, "a: {"+asks("/choose")+", output: {as: 'if now < 1767240000 then error else . end'}}", "1")
	m.run.Extend(epoch.Add(time.Hour), func(w Wait) time.Time { return w.Until.Add(time.Minute) })
	m.after(time.Hour).is("1 waits").after(time.Minute).is("408 task /do/0/a: Timed out: no answer came by")
	m.after(0).is("1 waits").choice(time.Hour, "/choose", "maybe").after(0).is("400 task /do/0/a: Invalid data: the answer is none of the choices yes, no")
	m.after(0).choice(time.Hour, "/choose", "no").after(0).is("400 task /do/0/a: Expression failed").after(24 * time.Hour).is(`{"answer":"no"}`)
	if len(m.keys) != 3 || m.keys[0] == m.keys[1] || m.keys[1] == m.keys[2] {
		t.Errorf("the calls have the keys %q, want three different ones", m.keys)
	}
}

func TestAWaitEndsWithTheLifeOfItsRun(t *testing.T) {
	t.Parallel()
	m := startWaitingRun(t, "a: {try: [b: {listen: {to: {any: []}}}], catch: {}}", "")
	m.after(m.step.Wake.Sub(epoch)).is("500 task /do/0/a/try/0/b: Limit exceeded: the run has lasted for 366 days")
}

func TestEventsOfOtherSourcesHaveOtherNames(t *testing.T) {
	t.Parallel()
	if EventName("/shop 1", "2") == EventName("/shop", "1 2") || EventName("/shop", "1 2") != "/shop 1 2" {
		t.Errorf("got %s and %s", EventName("/shop 1", "2"), EventName("/shop", "1 2"))
	}
}

func TestAFilterMatchesByRegularExpressions(t *testing.T) {
	t.Parallel()
	for _, c := range [][3]string{
		{`order\.(paid|sent)`, "order.paid.late", "order.sent"}, {"order.paid", "order-paid", "order.paid"}, {"a+b", "b", "a+b"}, {"*.paid", "a.paid", "*.paid"},
	} {
		m := startWaitingRun(t, "a: {listen: {to: {one: {with: {type: '"+c[0]+"'}}}}}", "")
		m.event(0, "a", c[1], "1").after(0).is("1 waits").event(0, "b", c[2], "2").after(0).is("[2]")
		if (len(m.p.BadPatterns) > 0) != (c[0] == "*.paid") {
			t.Errorf("%s: got the remarks %v", c[0], m.p.BadPatterns)
		}
	}
}

func TestEqualNumbersCorrelate(t *testing.T) {
	t.Parallel()
	for pair, want := range map[[2]string]bool{
		{"1042", "1042.0"}: true, {"1.042e3", "1042.00"}: true, {`"1042"`, "1042.0"}: true, {`"1.50"`, "1.50"}: true, {"-0.0", "0"}: true,
		{"0.1", "0.10000000000000001"}: true, {"-1e21", "-1000000000000000000000"}: true,
		{`"1.10"`, `"1.1"`}: false, {"9007199254740993", "9007199254740992"}: false, {"7.0", "-7"}: false, {`"007"`, "7"}: false,
	} {
		for i := range pair {
			m := startWaitingRun(t, "a: {listen: {to: {all: [with: {type: x}, "+forOrder+"]}}}", `{"order":`+pair[i]+"}")
			if m.event(0, "a", "cancel", `{"order":`+pair[1-i]+"}").event(0, "b", "x", "1").after(0); (m.step.Output != nil) != want {
				t.Errorf("a run that expects %s, and an event with %s: want them to meet: %t", pair[i], pair[1-i], want)
			}
		}
	}
}

// Events find their waiting run by a hashed name. The name must not change, because old and new releases coexist during an upgrade.
func TestBothSidesKeepTheNamesOfEarlierReleases(t *testing.T) {
	t.Parallel()
	const filter = `{\"correlate\":{\"order\":{\"from\":\".data.order\"}},\"with\":{\"type\":\"cancel\"}}`
	for _, order := range []string{"7", "7.0", "1e3"} {
		earlier, data := shortHash(`["`+filter+`","`+order+`"]`), `{"order":`+order+"}"
		m := startWaitingRun(t, "a: {listen: {to: {one: "+forOrder+"}}}", data)
		m.run.state.Root.walk(func(f *frame) { f.UsualNames = nil })
		if m.after(0).is("1 waits"); m.step.Waits[0].Name != earlier {
			t.Errorf("%s: the run waits for %v, want %s", order, m.step.Waits, earlier)
		}
		m.event(0, "a", "cancel", data).after(0).is("[" + data + "]")
	}
}

func TestAFaultedRunKeepsItsEvents(t *testing.T) {
	t.Parallel()
	const hear = "{listen: {to: {any: []}}}"
	startWaitingRun(t, "a: "+hear+", b: {set: 'if now < 1767240000 then error end'}, c: "+hear, "").
		event(0, "a", "x", "1").event(1, "b", "x", "2").after(0).is("400").after(24 * time.Hour).is("[2]")
	startWaitingRun(t, "a: {wait: PT1S}, b: {set: 'if now < 1767240000 then error end'}, c: "+hear, "").
		event(0, "a", "x", "1").after(0).after(time.Second).is("400").after(24 * time.Hour).is("[1]")
}
