package secrets

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// oneSecret is a fake client that returns one Secret, or an error.
type oneSecret struct {
	client.Reader
	secret *corev1.Secret
	err    error
	gets   int
}

func (r *oneSecret) Get(_ context.Context, _ client.ObjectKey, o client.Object, _ ...client.GetOption) error {
	r.gets++
	r.secret.DeepCopyInto(o.(*corev1.Secret))
	return r.err
}

func TestAGrantIsFollowedAndOutlastsAShortOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := &oneSecret{secret: secret("s", map[string]string{"token": "one"})}
		g := &Granted{Reader: api}
		after := func(d time.Duration, want string, gets int) {
			t.Helper()
			time.Sleep(d)
			if got := fmt.Sprint(g.Read(t.Context(), "n", "s")); !strings.HasPrefix(got, want) || api.gets != gets {
				t.Fatalf("got %s after %d requests, want %s after %d", got, api.gets, want, gets)
			}
		}
		after(0, "map[] give the Secret n/s the label", 1)
		api.secret.Labels = map[string]string{WorkflowLabel: "true"}
		after(poll, "map[token:one]", 2)
		api.secret.Data["token"] = []byte("two")
		after(poll/2, "map[token:one]", 2)
		after(poll/2, "map[token:two]", 3)
		api.err = errors.New("no route")
		after(maxAge/2, "map[token:two]", 4)
		after(maxAge/2, "map[] secrets cannot be read for now", 5)
		api.err = nil
		after(poll, "map[token:two]", 6)
		api.err = apierrors.NewForbidden(corev1.Resource("secrets"), "s", errors.New("no role"))
		after(poll, "map[] bind the ServiceAccount", 7)
		api.err = errors.New("no route")
		after(poll, "map[] bind the ServiceAccount", 8)
	})
}
