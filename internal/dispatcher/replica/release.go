package replica

import (
	"cmp"
	"context"
	"fmt"
	"net/http"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// release serves "sidestep release": events that wait for a newer version of their flow continue with this process's version.
func (o *operator) release(ctx context.Context, c adminapi.Choice) error {
	name := cmp.Or(c.Flow, c.Channel)
	want := func(ch *channel.Channel, s *channel.Subscription) bool { return chosen(&c, ch, s) }
	found, err := o.Dispatcher.ReleaseVersions(ctx, want)
	if err == nil && found && o.life.Released != nil {
		err = o.life.Released(ctx, want)
	}
	switch {
	case err != nil:
		return err
	case !found:
		return &adminapi.Error{Status: http.StatusConflict, Text: fmt.Sprintf(
			"no event of %.80q waits for a version: only Sequences, Parallels and workflows of standalone processes with a common --key do", name)}
	}
	o.Logger.Warn("released: events of other versions go on by the version of this process", "flow", name)
	return nil
}

// whyBehind returns the message for an event that waits for a newer version of its flow, including how to unblock it.
func whyBehind(flow string) string {
	return fmt.Sprintf(`it is of a newer version of its flow than this process has: update the files, or run it by these with "sidestep release %s"`, flow)
}
