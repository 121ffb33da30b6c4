package colocate

import (
	"net/http"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

func TestABodyThatASidecarThrowsAwayIsInTheDispatchersLog(t *testing.T) {
	t.Parallel()
	var log testlog.Buffer
	w := newFixture(t, "a", "b", "c")
	w.logger = log.Logger()
	w.force(w.pods)
	w.steps[1].answer = func(int, *http.Request) int { return http.StatusOK }
	w.pod("p", nil, w.steps...)
	w.apply("p")
	w.publish(ev("1"))
	w.settled()
	if !strings.Contains(w.story(), "step b p colocated 200") || !strings.Contains(log.String(), "trap=BodyDiscarded subscription=ns/b") {
		t.Errorf("after %s the log has %q", w.story(), log.String())
	}
}
