package workflow

import (
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestOnlyARunThatNeverWaitsMeetsTheLimitOfTasks(t *testing.T) {
	t.Parallel()
	const again, byTasks, byDays = "b: {switch: [c: {then: a}]}", "100000 tasks", "366 days"
	for tasks, want := range map[string]string{
		"a: {wait: P1D}, " + again:                                                        byDays,
		"a: {listen: {to: {any: []}}}, " + again:                                          byDays,
		"a: {try: [e: {set: error}], catch: {retry: {delay: P1D}}}":                       byDays,
		"a: {wait: PT0S}, " + again:                                                       byTasks,
		"a: {try: [e: {set: error}], catch: {retry: {delay: PT0S}}}":                      byTasks,
		"a: {fork: {compete: true, branches: [w: {wait: P1D}, s: {set: '1'}]}}, " + again: byTasks,
	} {
		r, _ := mustParse(t, header+"do: ["+tasks+"]").Start("run", Message{})
		r.state.Tasks = maxTasks - 100
		var step Step
		for day := 0; step.Fault == nil; day++ {
			now := epoch.AddDate(0, 0, day)
			for _, w := range step.Waits {
				r.Post(Mail{For: w.Name, At: now, Event: strconv.Itoa(day)})
			}
			step = r.Advance(func() time.Time { return now })
		}
		if !strings.Contains(step.Fault.Detail, want) {
			t.Errorf("%s: got %v, want the limit of %s", tasks, step.Fault, want)
		}
	}
}
