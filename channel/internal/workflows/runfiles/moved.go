package runfiles

import (
	"context"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// RenewRecord is like payload.RenewRecord, but also renews the files of a stored run.
func RenewRecord(ctx context.Context, store *claimcheck.Checkroom, log string, rec *backend.Record) error {
	saved, err := payload.RenewRecord(ctx, store, log, rec)
	if err != nil {
		return err
	}
	run, notEvent := event.FromRecord(rec)
	if notEvent != nil || run.Type != flow.StoredRunType || run.Get(payload.RenewAttribute) == "" {
		return nil
	}
	claims, err := payload.NewClaims(payload.ClaimsConfig{Room: store})
	if err != nil {
		return err
	}
	if saved != nil {
		run.Payload = claims.Claimed(*saved, true)
	}
	namespace, _, _ := strings.Cut(log, "/")
	_, err = Renewer{Claims: claims}.RenewRun(ctx, &flow.Channel{Namespace: namespace}, run)
	return err
}
