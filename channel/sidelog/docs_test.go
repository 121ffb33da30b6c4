package sidelog

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/egress"
)

func TestTheManualCountsTheSideLogsOfAStep(t *testing.T) {
	page, err := os.ReadFile("../../docs/administration/capacity.md")
	if err != nil {
		t.Fatal(err)
	}
	const defaultRetries = 20
	var policy egress.Policy
	byDefault := make(map[string]bool)
	for attempt := 1; attempt <= defaultRetries; attempt++ {
		byDefault[Retry(policy.Pause(attempt, 0))] = true
	}
	const ownTopics, steps, deadAndRedriven = 2, 2, 2
	for _, want := range []string{
		fmt.Sprintf("up to %d with the default `delivery`, up to %d with another", len(byDefault), len(classes)),
		fmt.Sprintf("| up to %d | an event is delayed", len(classes)),
		fmt.Sprintf("two steps needs %d topics, and up to %d ", ownTopics+steps, ownTopics+steps*(1+len(byDefault)+deadAndRedriven)),
	} {
		if !strings.Contains(string(page), want) {
			t.Errorf("the manual does not say %q", want)
		}
	}
}
