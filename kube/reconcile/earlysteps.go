package reconcile

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
)

// earlyStepsPoll is how often dispatchers are asked whether they all let steps begin early. After an
// upgrade that is until the last one of the older release has gone.
const earlyStepsPoll = 2 * time.Second

// letStepsBeginEarly notes in the state that steps may begin before their event is stored, once every
// dispatcher knows about it.
func (s *System) letStepsBeginEarly(ctx context.Context) {
	for {
		done, err := s.tryEarlySteps(ctx)
		if done {
			return
		}
		if err != nil && ctx.Err() == nil {
			s.Logger.Debug("steps wait until their event is stored", "error", err)
		}
		if !sleep.For(ctx, earlyStepsPoll) {
			return
		}
	}
}

func (s *System) tryEarlySteps(ctx context.Context) (done bool, err error) {
	cm, err := s.stateMap(ctx)
	if err != nil || clusterbackends.StepsBeginEarly(cm) {
		return err == nil, err
	}
	if clusterbackends.BesideOlderRelease(cm, s.now()) {
		if ended, err := s.endOlderRelease(ctx, cm); !ended {
			return false, err
		}
	}
	if all, err := s.allKnowEarlySteps(ctx); !all {
		return false, err
	}
	err = s.note(ctx, clusterbackends.LetStepsBeginEarly)
	return err == nil, err
}

// allKnowEarlySteps reports whether dispatchers run, and each says that it knows early steps.
func (s *System) allKnowEarlySteps(ctx context.Context) (bool, error) {
	replicas, err := s.Dispatchers.replicas(ctx)
	if err != nil {
		return false, fmt.Errorf("list dispatchers: %w", err)
	}
	cannot := func(r reply) bool { return r.err != nil || !r.answer.EarlySteps }
	return len(replicas) > 0 && !slices.ContainsFunc(s.Dispatchers.ask(ctx, replicas, nil), cannot), nil
}
