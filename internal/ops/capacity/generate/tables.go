package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/ops/capacity"
)

// example is the load that the page begins with.
var example = capacity.Load{
	Events: 5000, Size: 4 << 10, Steps: 5, Channels: 2000, Mode: capacity.Always, Broker: capacity.NATS, Cores: 2, Zones: 1, Copies: 1,
	Disk: capacity.DefaultDisk,
}

// withTables returns the page with the model's results between its markers.
func withTables(page []byte) ([]byte, error) {
	text := string(page)
	for _, s := range []struct {
		name string
		make func() (string, error)
	}{
		{"capacity-example", exampleText}, {"capacity-per-core", perCore}, {"capacity-fleets", fleets},
	} {
		made, err := s.make()
		if err != nil {
			return nil, err
		}
		was, err := part(text, s.name)
		if err != nil {
			return nil, err
		}
		begin := "<!-- " + s.name + ":begin -->"
		text = strings.Replace(text, begin+was, begin+"\n"+made, 1)
	}
	return []byte(text), nil
}

func exampleText() (string, error) {
	p, err := example.Plan()
	if err != nil {
		return "", err
	}
	return "```\n" + p.Text() + "```\n", nil
}

// perCore says how many events a second a busy core carries.
func perCore() (string, error) {
	var b strings.Builder
	b.WriteString("| size | steps | mode | dispatcher on NATS | NATS | dispatcher on Kafka | Kafka |\n|---:|---:|---|---:|---:|---:|---:|\n")
	for _, size := range []int64{1 << 10, 16 << 10, 128 << 10} {
		for _, steps := range []int{1, 5} {
			for _, mode := range []string{capacity.Always, capacity.Never} {
				fmt.Fprintf(&b, "| %s | %d | `%s` |", capacity.Bytes(float64(size)), steps, mode)
				for _, on := range []string{capacity.NATS, capacity.Kafka} {
					l := capacity.Load{Events: 1, Size: size, Steps: steps, Channels: steps, Mode: mode, Broker: on, Cores: 2, Zones: 1, Copies: 1}
					p, err := l.Plan()
					if err != nil {
						return "", err
					}
					fmt.Fprintf(&b, " %s | %s |", capacity.About(p.Dispatchers.PerCore), capacity.About(p.Brokers.PerCore))
				}
				b.WriteByte('\n')
			}
		}
	}
	return b.String(), nil
}

// localSSD is the disk of the fleets.
var localSSD = capacity.Disk{Sync: 200 * time.Microsecond, Syncs: 50_000, Bytes: 1 << 30}

// fleets returns a table of some loads and their plans.
func fleets() (string, error) {
	var b strings.Builder
	b.WriteString("| events/s | channels | on | dispatchers | memory of each | brokers | to each copy of the logs |\n|---:|---:|---|---:|---:|---:|---:|\n")
	for _, size := range []struct {
		events   float64
		channels int
		cores    int
	}{{1000, 100, 2}, {10_000, 1000, 2}, {100_000, 10_000, 2}, {1_000_000, 100_000, 2}} {
		for _, on := range []string{capacity.NATS, capacity.Kafka} {
			l := capacity.Load{
				Events: size.events, Size: 1 << 10, Steps: 5, Channels: size.channels, Mode: capacity.Always, Broker: on,
				Cores: size.cores, Zones: 3, Copies: 3, Disk: localSSD,
			}
			p, err := l.Plan()
			if err != nil {
				return "", err
			}
			fmt.Fprintf(&b, "| %s | %s | %s | %d | %s | %d | %s/s |\n", capacity.Count(size.events), capacity.Count(float64(size.channels)), on,
				p.Dispatchers.Number, capacity.Bytes(float64(p.Dispatchers.Memory)), p.Brokers.Number, capacity.Bytes(p.Written))
		}
	}
	return b.String(), nil
}
