package installation

import (
	"errors"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

func TestANewInstallationWaitsForItsStoreWithoutAWarning(t *testing.T) {
	noPassword := errors.Join(fs.ErrNotExist, backend.ErrUnavailable)
	for name, tt := range map[string]struct {
		config   map[string]string
		err      error
		upgraded bool
		want     string // types of the Kubernetes events emitted immediately and after three minutes
	}{
		"its password is on the way": {nil, noPassword, false, "Normal Warning"},
		"it has no volume":           {nil, errors.Join(ErrNoVolume, noPassword), false, "Warning Warning"},
		"it has run before":          {nil, noPassword, true, "Warning Warning"},
		"another broker is away":     {nats1(), backend.ErrUnavailable, false, "Warning Warning"},
	} {
		o := newOffice(t)
		o.configure(tt.config)
		if tt.upgraded {
			if err := o.lookIn(); err != nil {
				t.Fatal(err)
			}
		}
		var got []string
		for range 2 {
			o.report(t.Context(), tt.err)
			got = append(got, strings.Fields(<-o.events.Events)[0])
			o.time = o.time.Add(3 * time.Minute)
		}
		if strings.Join(got, " ") != tt.want {
			t.Errorf("%s: the events are %q, want %s", name, got, tt.want)
		}
	}
}
