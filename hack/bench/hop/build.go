package main

import (
	"context"
	"path/filepath"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
)

// binary is a program that has to be built.
type binary string

const (
	binaryDispatcher binary = "dispatcher"
	binaryInMemory   binary = "inmemory"
	binarySidecar    binary = "sidecar"
	binaryNATS       binary = "nats-server"
	// binaryOther is the prebuilt dispatcher passed with -against.
	binaryOther binary = "other dispatcher"
)

// path returns the location of a built binary.
func (b *bench) path(name binary) string {
	if name == binaryOther {
		return b.against
	}
	return filepath.Join(b.dir, "bin", string(name))
}

// build compiles the binaries that the wanted contenders need.
func (b *bench) build(ctx context.Context, wanted []contender) error {
	built := map[binary]bool{"": true, binaryOther: true}
	for _, c := range wanted {
		for _, name := range []binary{c.binary, c.also} {
			if built[name] {
				continue
			}
			built[name] = true
			b.say("building %s …", name)
			if err := b.buildOne(ctx, name); err != nil {
				return err
			}
		}
	}
	return nil
}

func (b *bench) buildOne(ctx context.Context, name binary) error {
	switch name {
	case binaryDispatcher:
		return process.BuildDispatcher(ctx, b.path(name))
	case binarySidecar:
		return process.BuildSidecar(ctx, b.path(name))
	case binaryNATS:
		return process.Build(ctx, "github.com/nats-io/nats-server/v2", b.path(name))
	default:
		return process.Build(ctx, "./inmemory", b.path(name))
	}
}
