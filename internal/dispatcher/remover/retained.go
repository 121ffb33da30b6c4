package remover

import (
	"context"
	"errors"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// Retained counts the delivered events that consumer group g keeps for replay. When g's step is removed, the dispatchers move these events
// to the flow's first step. Do not delete g before that is done.
func Retained(ctx context.Context, b backend.Backend, g sidelog.Group) (int64, error) {
	names, err := backend.SideLogsOf(ctx, b, g.Log)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return 0, err
	}
	lags, err := sidelog.LagsOf(ctx, b, slices.DeleteFunc(names, func(name string) bool { return !letters.RetainsFor(name, g) }))
	return lags.Retained.Records, err
}
