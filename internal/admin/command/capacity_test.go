package command

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/capacity"
)

func TestCapacityIsThatOfTheModel(t *testing.T) {
	t.Parallel()
	out, notes, status := run(t, "sidestep", nil, "capacity", "--events", "1k/s", "--size", "4KiB", "--steps", "2", "--mode", "Never", "--broker", "kafka",
		"--channels", "200", "--zones", "3", "-o", "json")
	var got capacity.Plan
	if err := json.Unmarshal([]byte(out), &got); err != nil || status != 0 {
		t.Fatalf("%d, %v: %s%s", status, err, out, notes)
	}
	l := capacity.Load{Events: 1000, Size: 4096, Steps: 2, Channels: 200, Mode: capacity.Never, Broker: capacity.Kafka, Cores: 2, Zones: 3, Copies: 3}
	want, err := l.Plan()
	if err != nil {
		t.Fatal(err)
	}
	if got.Load != l || got.Dispatchers != want.Dispatchers || got.Brokers != want.Brokers {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if out, _, status := run(t, "sidestep", nil, "capacity", "--events", "60/m"); status != 0 || !strings.HasPrefix(out, "1 events/s of 1 KiB, 5 steps, 5 channels") {
		t.Errorf("%d: %s", status, out)
	}
}

func TestCapacityOfWhatIsMisspeltIsRefused(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"":                                  "say how many events",
		"--events lots":                     `--events: "lots"`,
		"--events 5/d":                      "want a number a second",
		"--events 5kM/s":                    "20k/s",
		"--events NaN":                      "events a second",
		"--events 5 --size 4X":              "4KiB",
		"--events 5 --size -4":              "4KiB",
		"--events 5 --broker mq":            "want embedded, nats or kafka",
		"--events 5 --steps 9 --channels 3": "channels: 3",
	} {
		if _, notes, status := run(t, "sidestep", nil, append([]string{"capacity"}, strings.Fields(args)...)...); status != exitUsage || !strings.Contains(notes, want) {
			t.Errorf("%q: %d, %s, want %q", args, status, notes, want)
		}
	}
	if _, notes, status := run(t, "sidestep", nil, "capacity", "--events", "9M/s", "--broker", "embedded"); status != exitError || !strings.Contains(notes, "use a broker") {
		t.Errorf("too much: %d, %s", status, notes)
	}
}
