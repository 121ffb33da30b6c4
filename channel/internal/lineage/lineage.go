// Package lineage shares the version history of edited flows between processes. An event that was stored before an edit must get the same
// steps and idempotency keys in every process, even in one that never saw the old version. So each edited flow has a note, a small object
// in the payload store, that lists its versions.
//
//	Write    adds to the flow's note when an edit is applied
//	Recall   reads the note when an event from before the edit arrives
//
// A flow that was never edited or deleted has no such note, and its events cause no reads. Standalone processes that share a signing key
// keep a second note, even for unedited flows. It says when each version was applied, so that they agree on which is newest: see order.go.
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
	// noteTTL is how long a flow's versions stay in the store after the flow last changed. It matches the longest that an event
	// may wait.
	noteTTL = 366 * 24 * time.Hour
	// rereadInterval is how soon to reload a flow's version history that may lack a version.
	rereadInterval = time.Second
	// storeTimeout limits each call of the store.
	storeTimeout = 8 * time.Second
)

// Notes is the part of a claimcheck.Checkroom that is used here.
type Notes interface {
	GlobalNote(ctx context.Context, name string) ([]byte, error)
	PutGlobalNote(ctx context.Context, name string, text []byte, ttl time.Duration) error
}

// Write saves the version history of step s's flow, taken from v, to the payload store. It skips the write if nothing is new.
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
		return nil // another process has already saved these versions
	}
	text, err := json.Marshal(all)
	if err == nil {
		err = notes.PutGlobalNote(ctx, nameOf(s), text, noteTTL)
	}
	if err != nil {
		return fmt.Errorf("note the versions of flow %s/%s: %w", s.Namespace, s.Part.Flow, err)
	}
	return nil
}

// Recall loads the earlier versions of step s's flow from the store into v. The trailing arguments are the versions that the caller needs.
// On error, v is unchanged.
//
// Recall reads the store once per View, and again if a needed version is missing, or if its last read was before the argument settled.
// Until that time, a slower process may still note a version that this process has missed.
func Recall(ctx context.Context, notes Notes, v *flow.View, s *flow.Step, settled time.Time, named ...flow.Steps) error {
	unknown := slices.ContainsFunc(named, func(steps flow.Steps) bool { return !v.Knows(s, steps) })
	last := v.Recalled(s)
	if complete := !unknown && !last.Before(settled); !last.IsZero() && (complete || time.Since(last) < rereadInterval) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	noted, err := read(ctx, notes, s)
	if err != nil && unknown {
		return err
	}
	v.Recall(s, noted) // continue even if the read failed, because v already knows all the requested versions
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
		// Ignore the text. Its signature was valid, so it is not corrupt, but written in another release's format.
		return nil, nil
	}
	return all, nil
}

func nameOf(s *flow.Step) string { return "versions-" + keyOf(s.Subscription).hash() }

func (k flowKey) hash() string {
	sum := sha256.Sum256(fmt.Append(nil, k.namespace, "/", k.name, "/", k.filter))
	return hex.EncodeToString(sum[:16])
}
