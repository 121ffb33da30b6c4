package capacity

import (
	"errors"
	"math"
	"strings"
	"testing"
)

func load(edit func(*Load)) Load {
	l := Load{Events: 10_000, Size: 1 << 10, Steps: 5, Channels: 1000, Mode: Always, Broker: NATS, Cores: 2, Zones: 3, Copies: 3}
	if edit != nil {
		edit(&l)
	}
	return l
}

func plan(t *testing.T, l Load) *Plan {
	t.Helper()
	p, err := l.Plan()
	if err != nil {
		t.Fatalf("%+v: %v", l, err)
	}
	return p
}

// The model must reproduce each measured cost. It may predict a higher cost only where noise made a smaller load look more expensive.
func TestTheModelSaysWhatWasMeasured(t *testing.T) {
	t.Parallel()
	for _, c := range Costs() {
		l := load(func(l *Load) { l.Mode, l.Broker, l.Steps, l.Size = c.Mode, c.On, c.Steps, c.Size })
		dispatcher, broker := l.cost()
		most := c
		for _, less := range Costs() {
			if less.On == c.On && less.Mode == c.Mode && less.Steps <= c.Steps && less.Size <= c.Size {
				most.Dispatcher, most.Broker = max(most.Dispatcher, less.Dispatcher), max(most.Broker, less.Broker)
			}
		}
		const exact = 1e-6
		if dispatcher < c.Dispatcher-exact || dispatcher > most.Dispatcher+exact || broker < c.Broker-exact || broker > most.Broker+exact {
			t.Errorf("%+v: the model says %v and %v", c, dispatcher, broker)
		}
	}
}

// Increasing any part of the load never reduces the resources needed.
func TestMoreNeedsMore(t *testing.T) {
	t.Parallel()
	more := map[string]func(*Load){
		"events":   func(l *Load) { l.Events *= 3 },
		"bytes":    func(l *Load) { l.Size *= 3 },
		"steps":    func(l *Load) { l.Steps += 3 },
		"channels": func(l *Load) { l.Channels *= 3 },
		"copies":   func(l *Load) { l.Copies += 2 },
	}
	for _, on := range []string{NATS, Kafka} {
		for _, mode := range []string{Always, Never, Colocated} {
			for size := int64(100); size < 4<<20; size *= 2 {
				l := load(func(l *Load) { l.Broker, l.Mode, l.Size = on, mode, size })
				less := plan(t, l)
				for what, edit := range more {
					greater := l
					edit(&greater)
					if size <= inLog && greater.Size > inLog {
						continue // not comparable: the larger event goes to the payload store instead of the log
					}
					p := plan(t, greater)
					if p.Dispatchers.Busy < less.Dispatchers.Busy-1e-9 || p.Dispatchers.Number < less.Dispatchers.Number ||
						p.Brokers.Busy < less.Brokers.Busy-1e-9 || p.Brokers.Number < less.Brokers.Number || p.Written < less.Written {
						t.Errorf("%s, %s, %d bytes: with more %s %+v instead of %+v", on, mode, size, what, p, less)
					}
				}
			}
		}
	}
}

func TestWhatIsLeftWhenAZoneIsLostHoldsTheLoad(t *testing.T) {
	t.Parallel()
	for zones := 1; zones <= 5; zones++ {
		for events := 1.0; events < 2e6; events *= 3 {
			p := plan(t, load(func(l *Load) { l.Events, l.Zones = events, zones }))
			for name, g := range map[string]Group{"dispatchers": p.Dispatchers, "brokers": p.Brokers} {
				lost := 1
				if zones > 1 {
					lost = int(math.Ceil(float64(g.Number) / float64(zones)))
				}
				if left := float64(g.Number-lost) * float64(g.Cores) * Busy; left < g.Busy-float64(lost)*p.Load.resting()-1e-6 {
					t.Errorf("%d zones, %.0f events/s: of %d %s %.1f cores are left, %.1f are busy", zones, events, g.Number, name, left, g.Busy)
				}
			}
		}
	}
}

func TestAHotChannelNeedsPartitions(t *testing.T) {
	t.Parallel()
	if p := plan(t, load(nil)); p.Partitions != 1 {
		t.Errorf("a load that is spread: %d partitions", p.Partitions)
	}
	p := plan(t, load(func(l *Load) { l.Events, l.Hottest = 200_000, 100_000 }))
	if one := float64(p.Load.Cores) * Busy * p.Dispatchers.PerCore; float64(p.Partitions)*one < 100_000 {
		t.Errorf("%d partitions of %.0f events/s each carry no 100,000", p.Partitions, one)
	}
}

func TestWhatCannotBeIsRefused(t *testing.T) {
	t.Parallel()
	for want, edit := range map[string]func(*Load){
		"events a second":     func(l *Load) { l.Events = math.NaN() },
		"busiest flow":        func(l *Load) { l.Hottest = 2 * l.Events },
		"bytes of an event":   func(l *Load) { l.Size = -1 },
		"steps: 0":            func(l *Load) { l.Steps = 0 },
		"channels: 4, want 5": func(l *Load) { l.Channels = 4 },
		"mode \"Sometimes\"":  func(l *Load) { l.Mode = "Sometimes" },
		"broker \"rabbit\"":   func(l *Load) { l.Broker = "rabbit" },
		"cores":               func(l *Load) { l.Cores = 0 },
	} {
		l := load(edit)
		if _, err := l.Plan(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", l, err, want)
		}
	}
	for _, edit := range []func(*Load){
		func(l *Load) { l.Broker, l.Events = Embedded, 1e6 }, // too much for a single process
		func(l *Load) { l.Channels, l.Cores = maxChannels, 1 },
	} {
		l := load(edit)
		if _, err := l.Plan(); !errors.Is(err, ErrTooMuch) {
			t.Errorf("%+v: got %v, want %v", l, err, ErrTooMuch)
		}
	}
}

func TestAPlanSaysWhatWasNotMeasured(t *testing.T) {
	t.Parallel()
	p := plan(t, load(func(l *Load) { l.Events, l.Zones, l.Copies = 100, 1, 1 }))
	if len(p.Unmeasured) > 0 {
		t.Errorf("of what was measured it says %q", p.Unmeasured)
	}
	p = plan(t, load(func(l *Load) {
		l.Events, l.Cores, l.Channels, l.Mode, l.Size = 100_000, 16, 100_000, Colocated, 5<<20
	}))
	if len(p.Unmeasured) != 9 {
		t.Errorf("it says only %q", p.Unmeasured)
	}
	for _, line := range strings.Split(p.Text(), "\n") {
		if len([]rune(line)) > width {
			t.Errorf("a line of %d columns: %s", len([]rune(line)), line)
		}
	}
}

func TestNumbersAreShort(t *testing.T) {
	t.Parallel()
	for got, want := range map[string]string{
		inDigits(1234567): "1,234,567", inDigits(0.5): "0.5", rounded(15_625): "16,000", rounded(7.26): "7.3", rounded(999): "1,000",
		inBytes(512): "512 B", inBytes(4096): "4 KiB", inBytes(1.5 * (1 << 30)): "1.5 GiB",
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
