package payloadstores

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Schedules and deduplicate let the store decide which process takes a name. Not every store can, and none says so
// unless it is tried.

const (
	// trialTimeout is how long a store that is away may hold up a start.
	trialTimeout = 3 * time.Second
	// trialPrefix makes the object of a trial a note without a text, which a sweep deletes if the trial could not.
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

// tryNames tries the current store, unless that has given a certain result. It is called with s.mu held.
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

// trial creates an object twice, and returns what is wrong with the store, or "". With an error that may change.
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
	if err == nil || errors.Is(err, claimcheck.ErrExists) { // the client may have sent it twice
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
