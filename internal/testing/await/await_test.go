package await

import (
	"errors"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

// failure is a fake testing.TB that records the fatal error.
type failure struct {
	testing.TB
	text string
}

func (f *failure) Fatalf(format string, args ...any) {
	f.text = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestForReturnsSoonAfterTheConditionHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, after := range []time.Duration{0, time.Millisecond, time.Minute} {
			due := time.Now().Add(after)
			For(t, "its time", func() bool { return !time.Now().Before(due) })
			if late := time.Since(due); late < 0 || late > min(after, 5*time.Millisecond) {
				t.Errorf("what holds after %v is seen %v later", after, late)
			}
		}
	})
}

func TestForSaysWhatItWaitedForAndWhatItSawLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, ended := &failure{TB: t}, make(chan struct{})
		go func() {
			defer close(ended)
			For(f, "three records", func() error { return errors.New("there are two") })
		}()
		<-ended
		if want := "waited 3m0s for three records: there are two"; f.text != want {
			t.Errorf("it says %q, want %q", f.text, want)
		}
	})
}
