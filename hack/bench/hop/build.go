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
		needed := []binary{c.binary}
		if c.sidecar {
			needed = append(needed, binarySidecar)
		}
		for _, name := range needed {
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
	default:
		return process.Build(ctx, "./inmemory", b.path(name))
	}
}
