package main

import (
	"strings"

	"github.com/sidestep-dev/sidestep/internal/admin/capacity"
)

// example is the sample load at the start of docs/administration/capacity.md.
var example = capacity.Load{
	Events: 5000, Size: 4 << 10, Steps: 5, Channels: 2000, Mode: capacity.Always, Broker: capacity.NATS, Cores: 2, Zones: 1, Copies: 1,
	Disk: capacity.DefaultDisk,
}

// withExample returns page with its example section replaced by the plan that the model computes.
func withExample(page []byte) ([]byte, error) {
	const name = "capacity-example"
	plan, err := example.Plan()
	if err != nil {
		return nil, err
	}
	was, err := part(string(page), name)
	if err != nil {
		return nil, err
	}
	const begin = "<!-- " + name + ":begin -->"
	return []byte(strings.Replace(string(page), begin+was, begin+"\n```\n"+plan.Text()+"```\n", 1)), nil
}
