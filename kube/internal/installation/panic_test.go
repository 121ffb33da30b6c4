package installation

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherpoll"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// buggyClient panics whenever it is asked for an object.
type buggyClient struct{ client.Client }

func (buggyClient) Get(context.Context, client.ObjectKey, client.Object, ...client.GetOption) error {
	panic(panics.Injected{})
}

func (buggyClient) List(context.Context, client.ObjectList, ...client.ListOption) error {
	panic(panics.Injected{})
}

func TestTheControllersLoopsGoOnAfterAPanic(t *testing.T) {
	var buggy buggyClient
	for name, tt := range map[string]struct {
		loops []string
		start func(context.Context, *slog.Logger) error
	}{
		"system": {[]string{"settings", "keys", "early steps"}, func(ctx context.Context, log *slog.Logger) error {
			s := &System{Reader: buggy, Client: buggy, Logger: log, Servers: new(clusterbackends.Servers), Dispatchers: dispatcherpoll.New(buggy, "", nil, "", log)}
			s.Prepare()
			defer s.Close(context.WithoutCancel(ctx))
			return s.Start(ctx)
		}},
		"dispatchers": {[]string{"dispatchers", "circles"}, func(ctx context.Context, log *slog.Logger) error {
			d := dispatcherpoll.New(buggy, "", nil, "", log)
			d.Await(types.NamespacedName{Name: "c"}, dispatcherpoll.Want{})
			return d.Start(ctx)
		}},
		"scaler": {[]string{"scaler"}, func(ctx context.Context, log *slog.Logger) error {
			return NewScaler(buggy, "", "", func() manifest.Dispatchers { return manifest.Dispatchers{Max: 2} }, nil, nil, log).Start(ctx)
		}},
		"uninstall": {[]string{"uninstall"}, func(ctx context.Context, log *slog.Logger) error {
			return (&Uninstall{Client: buggy, Logger: log}).Start(ctx)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log testlog.Buffer
				ctx, cancel := context.WithTimeout(t.Context(), 3*max(renewInterval, time.Minute))
				defer cancel()
				if err := tt.start(ctx, log.Logger()); err != nil || ctx.Err() == nil {
					t.Fatalf("it has ended early: %v", err)
				}
				for _, loop := range tt.loops {
					if n := strings.Count(strings.ReplaceAll(log.String(), `"`, ""), "loop="+loop+" "); n < 2 {
						t.Errorf("the loop %q has met its bug %d times, want it to go on", loop, n)
					}
				}
			})
		})
	}
}
