package livetest

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/reconcile"
)

// installation is the install manifest, applied to an API server.
type installation struct {
	*world
	file string
}

// fromFile applies the install manifest after passing it through change. None of its pods ever starts.
func fromFile(t *testing.T, change func(file string) string) *installation {
	t.Helper()
	conf, c := api(t)
	w := &world{t: t, conf: conf, client: c, logger: slog.New(slog.NewTextHandler(t.Output(), nil))}
	if err := c.Get(t.Context(), types.NamespacedName{Namespace: system, Name: "sidestep-controller"}, &appsv1.Deployment{}); err == nil {
		t.Skip("Sidestep is installed here: it is left alone")
	}
	letChannelsGo(t, c) // remove the finalizers from channels left by other tests, whose controllers are gone
	text, err := exec.Command("../../hack/release", "registry.example/sidestep", "v0").Output()
	if err != nil {
		t.Fatal(err)
	}
	in := &installation{world: w, file: string(text)}
	in.kubectl(change(in.file), "apply", "-f", "-")
	t.Cleanup(func() {
		for _, o := range in.needed() {
			_ = c.Patch(context.Background(), o, client.RawPatch(types.MergePatchType, []byte(`{"metadata": {"finalizers": null}}`)))
		}
		letChannelsGo(t, c)
		_ = exec.Command("kubectl", "-n", system, "delete", "pvc", "-l", "app.kubernetes.io/component=store", "--wait=false").Run()
	})
	return in
}

func letChannelsGo(t *testing.T, c client.Client) {
	t.Helper()
	var all v1alpha1.SidestepChannelList
	if err := c.List(context.Background(), &all); err != nil {
		return // the CRD is already gone
	}
	for i := range all.Items {
		err := c.Patch(context.Background(), &all.Items[i], client.RawPatch(types.MergePatchType, []byte(`{"metadata": {"finalizers": null}}`)))
		if client.IgnoreNotFound(err) != nil {
			t.Error(err)
		}
	}
}

func (in *installation) kubectl(stdin string, args ...string) {
	in.t.Helper()
	cmd := exec.CommandContext(in.t.Context(), "kubectl", args...)
	cmd.Stdin, cmd.Env = strings.NewReader(stdin), os.Environ()
	if out, err := cmd.CombinedOutput(); err != nil {
		in.t.Fatalf("kubectl %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// uninstall deletes the installation, and waits until it is gone.
func (in *installation) uninstall() {
	in.t.Helper()
	in.kubectl(in.file, "delete", "-f", "-", "--timeout=60s", "--ignore-not-found")
}

// needed returns the objects that the controller needs in order to run.
func (in *installation) needed() []client.Object {
	all := []client.Object{
		&appsv1.Deployment{}, &corev1.ServiceAccount{}, &rbacv1.Role{}, &rbacv1.RoleBinding{},
		&rbacv1.ClusterRole{}, &rbacv1.ClusterRoleBinding{},
	}
	for i, o := range all {
		o.SetName("sidestep-controller")
		if i < 4 {
			o.SetNamespace(system)
		}
	}
	return all
}

// finalizers returns a check that all the controller's objects have the uninstall finalizer, or that none does if want is false.
func (in *installation) finalizers(want bool) func() error {
	return func() error {
		for _, o := range in.needed() {
			if err := in.client.Get(in.t.Context(), client.ObjectKeyFromObject(o), o); err != nil {
				return err
			}
			if has := slices.Contains(o.GetFinalizers(), reconcile.Uninstalling); has != want {
				return fmt.Errorf("%T has the finalizer: %v, want %v", o, has, want)
			}
		}
		return nil
	}
}

// run starts the controller's Uninstall loop with the permissions from the install manifest.
func (in *installation) run(change ...func(*rest.Config)) (stop func()) {
	in.t.Helper()
	conf := in.as("sidestep-controller")
	for _, f := range change {
		f(conf)
	}
	reconcile.HoldBodies(conf)
	c, err := client.New(conf, client.Options{Scheme: scheme(in.t)})
	if err != nil {
		in.t.Fatal(err)
	}
	return in.inBackground((&reconcile.Uninstall{Client: c, Namespace: system, Logger: in.logger}).Start)
}

func (in *installation) channel() {
	in.t.Helper()
	c := &v1alpha1.SidestepChannel{}
	c.Namespace, c.Name, c.Finalizers = "default", "left", []string{reconcile.Finalizer}
	await.For(in.t, "a channel to be made", func() error { return in.client.Create(in.t.Context(), c.DeepCopy()) })
}

func same(file string) string { return file }

func TestWhatNeverRanIsUninstalled(t *testing.T) {
	in := fromFile(t, same)
	in.uninstall()
}

// Releases up to 0.1 had the finalizers in the install manifest, so upgrading removes them. The controller must add them back.
func TestAnUpgradedInstallationIsUninstalledWithItsChannels(t *testing.T) {
	names := regexp.MustCompile(`(?m)^  name: sidestep-controller\n`)
	in := fromFile(t, func(file string) string {
		docs := strings.Split(file, "\n---\n")
		for i, d := range docs {
			if !strings.Contains(d, "kind: ValidatingAdmission") && !strings.Contains(d, "kind: PodDisruptionBudget") {
				docs[i] = names.ReplaceAllString(d, "${0}  finalizers: ["+reconcile.Uninstalling+"]\n")
			}
		}
		return strings.Join(docs, "\n---\n")
	})
	await.For(t, "the older file", in.finalizers(true))
	in.run()
	in.kubectl(in.file, "apply", "-f", "-")
	await.For(t, "the controller to put its finalizers on", in.finalizers(true))
	in.channel()
	in.uninstall()
}

// slowForRoles sends requests about cluster roles later than others, as a busy machine may.
type slowForRoles struct{ http.RoundTripper }

func (s slowForRoles) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodPatch && strings.Contains(r.URL.Path, "/clusterrole") {
		time.Sleep(time.Second)
	}
	return s.RoundTripper.RoundTrip(r)
}

func TestTheLastRequestsOfAnUninstallationNeedNotBeAsFastAsEachOther(t *testing.T) {
	in := fromFile(t, same)
	in.run(func(c *rest.Config) {
		c.Wrap(func(next http.RoundTripper) http.RoundTripper { return slowForRoles{next} })
	})
	await.For(t, "the controller to put its finalizers on", in.finalizers(true))
	in.uninstall()
}

// Argo CD uses foreground deletion, so the controller's pod is deleted before its Deployment.
func TestAControllerThatIsStoppedFirstUninstallsTheRest(t *testing.T) {
	in := fromFile(t, same)
	stop := in.run()
	await.For(t, "the controller to put its finalizers on", in.finalizers(true))
	in.channel()
	in.kubectl(in.file, "delete", "-f", "-", "--cascade=foreground", "--wait=false")
	stop()
	in.uninstall()
}

// beforePatch runs a function before each patch of a ServiceAccount is sent.
type beforePatch struct {
	http.RoundTripper
	run func()
}

func (b beforePatch) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodPatch && strings.Contains(r.URL.Path, "/serviceaccounts/") {
		b.run()
	}
	return b.RoundTripper.RoundTrip(r)
}

// The controller cannot retry its last uninstall patches. They must succeed even if another finalizer, such as the garbage
// collector's, is removed at the same time.
func TestAnotherFinalizerThatGoesMeanwhileHoldsNothingUp(t *testing.T) {
	in := fromFile(t, same)
	account := &corev1.ServiceAccount{}
	account.Namespace, account.Name = system, "sidestep-controller"
	patch := func(finalizers string) {
		p := client.RawPatch(types.StrategicMergePatchType, []byte(`{"metadata": {`+finalizers+`: ["example.dev/other"]}}`))
		if err := in.client.Patch(context.Background(), account.DeepCopy(), p); client.IgnoreNotFound(err) != nil {
			t.Error(err)
		}
	}
	var deleting atomic.Bool
	in.run(func(c *rest.Config) {
		c.Wrap(func(next http.RoundTripper) http.RoundTripper {
			return beforePatch{next, func() {
				if deleting.Load() {
					patch(`"$deleteFromPrimitiveList/finalizers"`)
				}
			}}
		})
	})
	await.For(t, "the controller to put its finalizers on", in.finalizers(true))
	patch(`"finalizers"`)
	deleting.Store(true)
	in.uninstall()
}

// forced returns the commands from docs/start/installing.md for uninstalling when the controller cannot run.
func forced(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/start/installing.md")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(page), "\n## Uninstall\n")
	_, rest, _ = strings.Cut(rest, "cannot run any more")
	_, rest, _ = strings.Cut(rest, "```sh\n")
	text, _, found := strings.Cut(rest, "```")
	if !found {
		t.Fatal("docs/start/installing.md says no commands")
	}
	return text
}

func TestAControllerThatIsGoneHoldsNothingUp(t *testing.T) {
	const deployment = " -n " + system + " deployment/sidestep-controller"
	for name, tt := range map[string]struct {
		before, after string // scripts to run before and after the controller stops
		channel       bool
	}{
		"scaled":  {before: "kubectl scale --replicas=0" + deployment},
		"deleted": {before: "kubectl delete --timeout=60s" + deployment},
		"crashed": {after: forced(t), channel: true},
	} {
		t.Run(name, func(t *testing.T) {
			in := fromFile(t, same)
			stop := in.run()
			await.For(t, "the controller to put its finalizers on", in.finalizers(true))
			if tt.channel {
				in.channel()
			}
			for _, script := range []string{tt.before, tt.after} {
				if out, err := exec.CommandContext(t.Context(), "bash", "-ec", script).CombinedOutput(); err != nil {
					t.Fatalf("%s: %v\n%s", script, err, out)
				}
				stop()
			}
			in.uninstall()
		})
	}
}

// Helm deletes the Deployment first, and the CRD some seconds later.
func TestChannelsAreLetGoThoughTheDeploymentIsDeletedFirst(t *testing.T) {
	in := fromFile(t, same)
	in.run()
	await.For(t, "the controller to put its finalizers on", in.finalizers(true))
	in.channel()
	in.kubectl("", "delete", "--wait=false", "-n", system, "deployment/sidestep-controller")
	time.Sleep(3 * time.Second)
	in.uninstall()
}
