package panics

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

func buggy() error { panic(Injected{}) }

func TestEachPanicIsCountedAndItsStackIsLoggedOnce(t *testing.T) {
	var log testlog.Buffer
	logged.Clear()
	before := Count()
	for range 3 {
		if err := Contain(log.Logger(), buggy, "event", "17"); !errors.Is(err, ErrInternal) {
			t.Errorf("got %v, want ErrInternal", err)
		}
	}
	if err := Contain(log.Logger(), func() error { return io.EOF }); !errors.Is(err, io.EOF) {
		t.Errorf("got %v, want the work's own error", err)
	}
	if n := Count() - before; n != 3 {
		t.Errorf("%d panics are counted, want 3", n)
	}
	if text := log.String(); strings.Count(text, "event=17") != 3 || strings.Count(text, "panics.buggy") != 1 {
		t.Errorf("want three lines, one with the stack:\n%s", text)
	}
}

func TestAPanicThatWasNotInjectedFailsATest(t *testing.T) {
	defer func() {
		if v := recover(); v != "bug" {
			t.Errorf("recovered %v, want the panic itself", v)
		}
	}()
	_ = Contain(new(testlog.Buffer).Logger(), func() error { panic("bug") })
}
