package tunnel

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/command"
	"github.com/sidestep-dev/sidestep/kube/internal/apiclient"
	"github.com/sidestep-dev/sidestep/kube/internal/podmerge"
)

// dispatchers is the label selector for dispatcher pods.
const dispatchers = "app.kubernetes.io/name=sidestep,app.kubernetes.io/component=dispatcher"

// adminPort is the name of the port that the admin server has in a pod.
const adminPort = "admin"

// cluster makes the requests that the commands need of a Kubernetes API server.
type cluster struct{ *apiclient.Client }

func newCluster(config *rest.Config) (*cluster, error) {
	api, err := apiclient.New(config)
	return &cluster{api}, err
}

// Connect implements command.Connect.
func Connect(ctx context.Context, c command.Cluster) (*command.Fleet, error) {
	api, namespace, err := open(c)
	if err != nil {
		return nil, err
	}
	token, err := api.token(ctx, namespace, &c.ServiceAccount)
	if err != nil {
		return nil, err
	}
	pods, err := api.dispatchers(ctx, c.System)
	if err != nil {
		return nil, err
	}
	f := &command.Fleet{Namespace: namespace, Objects: api.objects}
	as, err := api.acting(token, c.ServiceAccount)
	if err != nil {
		return nil, err
	}
	f.Pause = as.pausing()
	f.Together = func(ctx context.Context, services []string) (string, error) {
		return podmerge.Together(ctx, api.Client, services)
	}
	f.Colocate = func(ctx context.Context, of *command.Colocation) error {
		return podmerge.Colocate(ctx, api.Client, of, c.System)
	}
	if c.All {
		f.Namespace = ""
	}
	f.Removed = &removed{as, f.Namespace}
	var tunnels []*pod
	for _, p := range pods {
		t := &pod{cluster: api, namespace: p.Namespace, name: p.Name, port: portOf(&p)}
		transport := &http.Transport{DialContext: t.dial}
		tunnels = append(tunnels, t)
		f.Dispatchers = append(f.Dispatchers, command.Dispatcher{Name: p.Name, Client: &adminapi.Client{
			URL: "http://" + p.Name, HTTP: &http.Client{Transport: transport}, Token: token,
		}})
	}
	f.Close = func() {
		for _, t := range tunnels {
			t.close()
		}
	}
	return f, nil
}

// open reads the kubeconfig, and returns a client and the namespace of the flows.
func open(c command.Cluster) (*cluster, string, error) {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath = c.Kubeconfig
	loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, &clientcmd.ConfigOverrides{CurrentContext: c.Context})
	config, err := loader.ClientConfig()
	if err != nil {
		return nil, "", fmt.Errorf("no cluster can be reached: %w.\nName a kubeconfig with --kubeconfig, or with --address a process on this machine", err)
	}
	own, _, err := loader.Namespace()
	if err != nil {
		return nil, "", fmt.Errorf("read the kubeconfig: %w", err)
	}
	api, err := newCluster(config)
	return api, cmp.Or(c.Namespace, own), err
}

// dispatchers lists the running dispatcher pods.
func (c *cluster) dispatchers(ctx context.Context, namespace string) ([]corev1.Pod, error) {
	var list corev1.PodList
	path := "/api/v1/namespaces/" + url.PathEscape(namespace) + "/pods?labelSelector=" + url.QueryEscape(dispatchers)
	if err := c.Call(ctx, http.MethodGet, path, nil, &list); err != nil {
		return nil, fmt.Errorf("find the dispatchers in %s: %w", namespace, unbound(err, namespace))
	}
	list.Items = slices.DeleteFunc(list.Items, func(p corev1.Pod) bool {
		return p.DeletionTimestamp != nil || p.Status.Phase != corev1.PodRunning
	})
	if len(list.Items) == 0 {
		return nil, fmt.Errorf("no dispatcher runs in namespace %s: --system-namespace names another one, and\n"+
			"\"kubectl -n %s get pods\" lists what is there", namespace, namespace)
	}
	return list.Items, nil
}

// unbound extends a Forbidden error with the command that an administrator can run to give the user access.
func unbound(err error, namespace string) error {
	if !forbidden(err) {
		return err
	}
	who := "--user=YOU"
	if _, rest, ok := strings.Cut(err.Error(), `User "`); ok {
		user, _, _ := strings.Cut(rest, `"`)
		if account, is := strings.CutPrefix(user, "system:serviceaccount:"); is {
			who = "--serviceaccount=" + account
		} else {
			who = "--user='" + strings.ReplaceAll(user, "'", `'\''`) + "'"
		}
	}
	return fmt.Errorf("%w.\nAn administrator lets you in, or one of your groups:\n"+
		"  kubectl -n %s create rolebinding NAME --role=sidestep-command %s", err, namespace, who)
}

// portOf returns where a pod's admin server listens.
func portOf(p *corev1.Pod) int32 {
	for _, c := range p.Spec.Containers {
		for _, port := range c.Ports {
			if port.Name == adminPort {
				return port.ContainerPort
			}
		}
	}
	return 9090
}
