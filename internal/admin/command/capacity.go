package command

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/capacity"
)

func (a *app) capacityCommand() *cobra.Command {
	l := capacity.Load{}
	var events, hottest, size, diskBytes string
	c := &cobra.Command{
		Use:   "capacity --events 5000/s",
		Short: "Say how many dispatchers and brokers a load needs",
		Long: "Says how many dispatchers and broker nodes a load needs, by what was measured:\n" +
			"docs/administration/capacity.md says how, and on what. It asks nobody.",
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) (err error) {
			if events == "" {
				return usagef("say how many events there are: %s", c.UseLine())
			}
			if l.Events, err = parsePerSecond(events); err != nil {
				return usagef("--events: %w", err)
			}
			if l.Hottest, err = parsePerSecond(hottest); err != nil {
				return usagef("--hottest: %w", err)
			}
			if l.Size, err = parseSize(size); err != nil {
				return usagef("--size: %w", err)
			}
			if l.Disk.Bytes, err = parseSize(diskBytes); err != nil {
				return usagef("--disk-bytes: %w", err)
			}
			if l.Disk.Sync == 0 || l.Broker == capacity.Kafka {
				l.Disk = capacity.Disk{}
			}
			if !c.Flags().Changed("channels") {
				l.Channels = l.Steps
			}
			if !c.Flags().Changed("copies") && l.Zones > 1 {
				l.Copies = 3
			}
			p, err := l.Plan()
			switch {
			case errors.Is(err, capacity.ErrTooMuch):
				return err
			case err != nil:
				return usagef("%w", err)
			case a.asJSON():
				return printJSON(a, p)
			}
			a.screen.Printf("%s", p.Text())
			return nil
		},
	}
	f := c.Flags()
	f.StringVar(&events, "events", "", "how many come from outside: 5000/s, 20k/s, 100/m")
	f.StringVar(&hottest, "hottest", "0", "how many of them enter the busiest flow; 0: each gets as many")
	f.StringVar(&size, "size", "1KiB", "`bytes` of data of each: 4KiB, 1MiB")
	f.IntVar(&l.Steps, "steps", 5, "`steps` of each flow")
	f.IntVar(&l.Channels, "channels", 0, "how many there are, one for each step of each flow")
	f.StringVar(&l.Mode, "mode", capacity.Always, "shortCircuit of the channels: Always, Never or Colocated")
	f.StringVar(&l.Broker, "broker", capacity.NATS, "nats (also the store that comes with Sidestep), kafka, or embedded for one process by itself")
	f.IntVar(&l.Cores, "cores", 2, "`cores` of each dispatcher and broker node")
	f.IntVar(&l.Zones, "zones", 1, "`zones` to be spread over: one may be lost")
	f.IntVar(&l.Copies, "copies", 1, "of each record on the brokers; 3 if there are several zones")
	disk := capacity.DefaultDisk
	f.DurationVar(&l.Disk.Sync, "sync", disk.Sync, "`time` that a sync of the store's disk takes; 0 for a store that does not sync")
	f.Float64Var(&l.Disk.Syncs, "disk-syncs", disk.Syncs, "`syncs` a second that the disk allows (its IOPS); 0: any number")
	f.StringVar(&diskBytes, "disk-bytes", fmt.Sprint(disk.Bytes>>20, "MiB"), "`bytes` a second that the disk takes; 0: any number")
	return c
}

// parsePerSecond reads "5000", "5000/s", "20k/s", "100/m" or "10/h".
func parsePerSecond(s string) (float64, error) {
	number, unit, _ := strings.Cut(s, "/")
	seconds, known := map[string]float64{"": 1, "s": 1, "m": 60, "h": 3600}[unit]
	if !known {
		return 0, fmt.Errorf("%q: want a number a second, such as 5000/s, or with /m or /h", s)
	}
	digits := strings.TrimRight(number, "kM")
	times, known := map[string]float64{"": 1, "k": 1e3, "M": 1e6}[number[len(digits):]]
	n, err := strconv.ParseFloat(digits, 64)
	if err != nil || !known {
		return 0, fmt.Errorf("%q: want a number such as 5000/s, 20k/s or 1M/s", s)
	}
	return n * times / seconds, nil
}

// parseSize reads "4096", "4KiB", "4Ki" or "4kB".
func parseSize(s string) (int64, error) {
	digits := strings.TrimRight(s, "BiKMGk")
	times, known := map[string]float64{"": 1, "k": 1e3, "K": 1e3, "M": 1e6, "G": 1e9, "Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30}[strings.TrimSuffix(s[len(digits):], "B")]
	n, err := strconv.ParseFloat(digits, 64)
	if err != nil || !known || !(n >= 0 && n*times < 1<<62) {
		return 0, fmt.Errorf("%q: want a size such as 4KiB or 1MiB", s)
	}
	return int64(n * times), nil
}
