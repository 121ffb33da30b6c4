package payloadstores

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// When several dispatchers race to start the same scheduled run or accept the same event, the store's create-if-absent picks the winner.
// Not every store supports it, and the only way to know is to try.

const (
	// trialTimeout limits how long an unavailable store can delay startup.
	trialTimeout = 3 * time.Second
	// trialPrefix starts the name of the object that tests create-if-absent. If the test leaves the object behind, the periodic cleanup of
	// "global-note/" deletes it.
	trialPrefix = "global-note/trial-"

	condition = "the condition that an object is new (If-None-Match on S3, hard links in a folder)"
	twice     = ": where several dispatchers share it, each may make a scheduled run, and two posts at the same moment may both run " +
		"in spite of deduplicate or a token"
	remedy = "; set claim-check.store to a store that honours it"

	ignoresCondition = "the payload store ignores " + condition + twice + remedy
	refusesCondition = "the payload store refuses " + condition + twice + remedy
	failsCondition   = "the payload store takes objects, but fails with " + condition +
		": scheduled runs and the events of flows with deduplicate are held back" + remedy
)

// tryNames tests whether the current store supports create-if-absent, unless that is already known. The caller must hold s.mu.
func (s *Stores) tryNames(ctx context.Context) {
	if s.tried == s.current || s.open[s.current] == nil {
		return
	}
	flaw, err := trial(ctx, s.open[s.current])
	if s.tried = ""; err == nil {
		s.tried = s.current
	}
	if flaw == s.flaw {
		return
	}
	switch s.flaw = flaw; {
	case flaw != "" && err != nil:
		s.Logger.Error(flaw, "error", err)
	case flaw != "":
		s.Logger.Warn(flaw)
	}
	if s.NamesFlawed != nil {
		s.NamesFlawed(flaw)
	}
}

// trial tests create-if-absent by creating the same object twice. It returns a description of what is wrong, or "" if the store passes. An
// error means that the test was inconclusive.
func trial(ctx context.Context, store claimcheck.Store) (flaw string, _ error) {
	creator, ok := store.(claimcheck.Creator)
	if !ok {
		return ignoresCondition, nil
	}
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	name := trialPrefix + strings.ToLower(rand.Text())
	defer func() { _ = store.Delete(ctx, name) }()
	err := creator.Create(ctx, name, []byte("1"))
	// ErrExists is a success too: the store's client may have retried a request that had already created the object.
	if err == nil || errors.Is(err, claimcheck.ErrExists) {
		err = creator.Create(ctx, name, []byte("2"))
	}
	switch {
	case err == nil:
		return ignoresCondition, nil
	case errors.Is(err, claimcheck.ErrExists):
		return "", nil
	case errors.Is(err, errors.ErrUnsupported):
		return refusesCondition, nil
	case store.Put(ctx, name, strings.NewReader("3")) == nil:
		return failsCondition, err
	}
	return "", err
}
