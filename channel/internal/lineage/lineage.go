// Package lineage shares the versions of edited flows between processes, by notes in the payload store. A process that has
// started after an edit, or has missed one, then finds the same steps and makes the same keys as one that has seen it.
//
//	an edit is applied --> Write --> the flow's note --> Recall <-- an event from before the edit comes
//
// A flow that was never edited or deleted has no such note, and its events cause no read.
// Standalone processes with a common key have a second note for each flow, which says which version is newer: see order.go.
package lineage

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

const (
	// kept is how long a note stays after its flow's last edit: as long as an event may wait.
	kept = 366 * 24 * time.Hour
	// readAgain is how soon a note is read again for an event whose version it lacked.
	readAgain = time.Second
	// storeTimeout limits each call of the store.
	storeTimeout = 8 * time.Second
)

// Notes is the part of a claimcheck.Checkroom that is used here.
type Notes interface {
	GlobalNote(ctx context.Context, name string) ([]byte, error)
	PutGlobalNote(ctx context.Context, name string, text []byte, ttl time.Duration) error
}

// Write notes the versions that v knows of the flow of s, unless the note has them already.
func Write(ctx context.Context, notes Notes, v *flow.View, s *flow.Step) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	noted, err := read(ctx, notes, s)
	if err != nil {
		return err
	}
	v.Recall(s, noted)
	all := v.Versions(s)
	same := func(a, b flow.Version) bool { return a.Steps == b.Steps }
	if len(all) <= len(noted) && slices.EqualFunc(all, noted[:len(all)], same) {
		return nil // a process that is ahead of this one has written it
	}
	text, err := json.Marshal(all)
	if err == nil {
		err = notes.PutGlobalNote(ctx, nameOf(s), text, kept)
	}
	if err != nil {
		return fmt.Errorf("note the versions of flow %s/%s: %w", s.Namespace, s.Part.Flow, err)
	}
	return nil
}

// Recall adds the noted versions of the flow of s to v, for an event that names some versions. It reads the note once
// for each View, and again while a version is unknown. After an error all that v knows is as before.
func Recall(ctx context.Context, notes Notes, v *flow.View, s *flow.Step, named ...flow.Steps) error {
	unknown := slices.ContainsFunc(named, func(steps flow.Steps) bool { return !v.Knows(s, steps) })
	if last := v.Recalled(s); !last.IsZero() && (!unknown || time.Since(last) < readAgain) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	noted, err := read(ctx, notes, s)
	if err != nil && unknown {
		return err
	}
	v.Recall(s, noted) // a version that this process has seen needs no store
	return nil
}

func read(ctx context.Context, notes Notes, s *flow.Step) (all []flow.Version, _ error) {
	text, err := notes.GlobalNote(ctx, nameOf(s))
	switch {
	case errors.Is(err, claimcheck.ErrNotFound):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("read the versions of flow %s/%s: %w", s.Namespace, s.Part.Flow, err)
	case json.Unmarshal(text, &all) != nil:
		return nil, nil // it is signed, so another release has written it
	}
	return all, nil
}

func nameOf(s *flow.Step) string { return "versions-" + keyOf(s.Subscription).hash() }

func (k flowKey) hash() string {
	sum := sha256.Sum256(fmt.Append(nil, k.namespace, "/", k.name, "/", k.filter))
	return hex.EncodeToString(sum[:16])
}
