package installation

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherpoll"
)

// earlyStepsPoll is how often we ask whether all dispatchers support early steps, which start before their event is stored. After an
// upgrade, we keep asking until the last old dispatcher is gone.
const earlyStepsPoll = 2 * time.Second

// letStepsBeginEarly waits until every dispatcher can begin steps before their event is stored, and then enables that feature in
// sidestep-state.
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

// allKnowEarlySteps reports whether all dispatchers can start a step before its event is stored. It is false if none is running.
func (s *System) allKnowEarlySteps(ctx context.Context) (bool, error) {
	replicas, err := s.Dispatchers.Replicas(ctx)
	if err != nil {
		return false, fmt.Errorf("list dispatchers: %w", err)
	}
	cannot := func(r dispatcherpoll.Reply) bool { return r.Err != nil || !r.Answer.EarlySteps }
	return len(replicas) > 0 && !slices.ContainsFunc(s.Dispatchers.Ask(ctx, replicas, nil), cannot), nil
}
