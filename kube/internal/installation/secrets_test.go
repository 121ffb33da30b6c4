package installation

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"
	"sigs.k8s.io/yaml"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
	"github.com/sidestep-dev/sidestep/internal/natsserver/store"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/ring"
)

// installation is a fake system namespace with pods and freshly installed Secrets.
type installation struct {
	t *testing.T
	client.Client
	now time.Time
}

func install(t *testing.T) *installation {
	t.Helper()
	i := &installation{t: t, Client: fake.NewClientBuilder().WithScheme(clientgoscheme.Scheme).Build(), now: time.Now()}
	for _, name := range []string{StoreSecret, SigningSecret} {
		s := new(corev1.Secret)
		s.Namespace, s.Name = "sys", name
		i.make(s)
	}
	return i
}

func (i *installation) make(o client.Object) {
	i.t.Helper()
	if err := i.Create(context.Background(), o); err != nil {
		i.t.Fatal(err)
	}
}

// pod adds a pod that mounts the given keys of a Secret, or the whole Secret if no keys are given.
func (i *installation) pod(component, image, secret string, keys ...string) *corev1.Pod {
	i.t.Helper()
	p := new(corev1.Pod)
	p.Namespace, p.GenerateName = "sys", component+"-"
	p.Labels = map[string]string{"app.kubernetes.io/name": "sidestep", "app.kubernetes.io/component": component}
	p.Spec.Containers = []corev1.Container{{Name: component, Image: image}}
	var items []corev1.KeyToPath
	for _, key := range keys {
		items = append(items, corev1.KeyToPath{Key: key, Path: key})
	}
	v := corev1.Volume{Name: "v"}
	if component == "store" {
		v.Projected = &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{{
			Secret: &corev1.SecretProjection{LocalObjectReference: corev1.LocalObjectReference{Name: secret}, Items: items},
		}}}
	} else {
		v.Secret = &corev1.SecretVolumeSource{SecretName: secret, Items: items}
	}
	p.Spec.Volumes = []corev1.Volume{v}
	i.make(p)
	return p
}

func (i *installation) gone(p *corev1.Pod) {
	i.t.Helper()
	if err := i.Delete(context.Background(), p); err != nil {
		i.t.Fatal(err)
	}
}

// renewed renews all Secrets, and returns the named one.
func (i *installation) renewed(name string) *corev1.Secret {
	i.t.Helper()
	oldest := func() (time.Time, error) { return time.Time{}, errors.New("not asked") }
	if err := renewSecrets(i.t.Context(), i, "sys", i.now, oldest); err != nil {
		i.t.Fatal(err)
	}
	s := new(corev1.Secret)
	if err := i.Get(i.t.Context(), client.ObjectKey{Namespace: "sys", Name: name}, s); err != nil {
		i.t.Fatal(err)
	}
	return s
}

func (i *installation) mode(want, when string) {
	i.t.Helper()
	if got := string(i.renewed(StoreSecret).Data[modeKey]); got != want {
		i.t.Errorf("%s: TLS is %s, want %s", when, got, want)
	}
}

func TestTheStoreDemandsTLSOnceAllPodsKnowIt(t *testing.T) {
	i := install(t)
	i.pod("controller", "v2", StoreSecret)
	i.pod("store", "v2", StoreSecret, PasswordKey, ring.Current, TrustKey, modeKey)
	i.mode(store.Required, "a new installation")

	i = install(t)
	old := []*corev1.Pod{
		i.pod("controller", "v1", StoreSecret), i.pod("dispatcher", "v1", StoreSecret, PasswordKey),
		i.pod("store", "v1", StoreSecret, PasswordKey),
	}
	ours := i.pod("controller", "v2", StoreSecret)
	i.pod("dispatcher", "v2", StoreSecret, PasswordKey, TrustKey, modeKey)
	i.mode(offered, "an upgrade")
	i.gone(old[2])
	i.pod("store", "v2", StoreSecret, PasswordKey, ring.Current, TrustKey, modeKey)
	i.mode(offered, "with a new store")
	i.gone(old[1])
	i.mode(offered, "with an old controller")
	i.gone(old[0])
	i.mode(store.Required, "all are new")
	i.pod("controller", "v3", StoreSecret)
	i.mode(store.Required, "the next upgrade")
	i.gone(ours)
	i.pod("dispatcher", "v1", StoreSecret, PasswordKey)
	i.mode(offered, "somebody went back")
}

func TestTheCertificateOfTheStoreIsForItsService(t *testing.T) {
	i := install(t)
	s := i.renewed(StoreSecret)
	password := string(s.Data[PasswordKey])
	if len(password) < 32 {
		t.Errorf("the password has %d characters", len(password))
	}
	pair, err := tls.X509KeyPair(s.Data[ring.Current], s.Data[ring.Current])
	if err != nil {
		t.Fatal(err)
	}
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(s.Data[TrustKey])
	for _, host := range []string{"sidestep-store", "sidestep-store.sys", "sidestep-store.sys.svc"} {
		for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
			_, err := pair.Leaf.Verify(x509.VerifyOptions{DNSName: host, Roots: trusted, KeyUsages: []x509.ExtKeyUsage{usage}})
			if err != nil {
				t.Errorf("%s: %v", host, err)
			}
		}
	}
	i.now = i.now.Add(31 * 24 * time.Hour)
	s = i.renewed(StoreSecret)
	if string(s.Data[PasswordKey]) != password || len(s.Data[ring.Next]) == 0 {
		t.Error("it is not renewed, or the password is")
	}
}

func TestSigningKeysAreRenewedOnceAllDispatchersKnowOfSeveral(t *testing.T) {
	i := install(t)
	old := i.pod("dispatcher", "v1", SigningSecret, SigningKey)
	signs := string(i.renewed(SigningSecret).Data[SigningKey])
	i.now = i.now.Add(100 * 24 * time.Hour)
	if s := i.renewed(SigningSecret); string(s.Data[SigningKey]) != signs || string(s.Data[ring.SigningKeys]) != signs+"\n" {
		t.Error("it is renewed while somebody knows of one key alone")
	}
	i.gone(old)
	i.pod("dispatcher", "v2", SigningSecret, SigningKey, ring.SigningKeys)
	i.renewed(SigningSecret)
	i.now = i.now.Add(time.Hour)
	s := i.renewed(SigningSecret)
	keys, err := signing.Parse(s.Data[ring.SigningKeys])
	if err != nil || len(keys) != 2 || keys[1].Role != signing.Former || string(s.Data[SigningKey]) == signs {
		t.Errorf("it is not renewed: %d keys, %v", len(keys), err)
	}
	if key, err := ReadKey(t.Context(), i, "sys"); err != nil || string(key) != string(keys[0].Bytes) {
		t.Errorf("another key is read: %v", err)
	}
}

// The pods in config/ must mount all Secret keys, because the controller takes a pod that lacks some for an older release.
func TestTheInstalledPodsTakeAllThatTheyKnowOf(t *testing.T) {
	for file, want := range map[string][][2]string{
		"500-store.yaml":      {{StoreSecret, ring.Current}, {StoreSecret, TrustKey}, {StoreSecret, modeKey}},
		"500-dispatcher.yaml": {{StoreSecret, TrustKey}, {StoreSecret, modeKey}, {SigningSecret, ring.SigningKeys}},
	} {
		text, err := os.ReadFile("../../../config/" + file)
		if err != nil {
			t.Fatal(err)
		}
		found := false
		for _, document := range strings.Split(string(text), "\n---\n") {
			var workload struct {
				Spec struct{ Template corev1.PodTemplateSpec }
			}
			if err := yaml.Unmarshal([]byte(document), &workload); err != nil || len(workload.Spec.Template.Spec.Containers) == 0 {
				continue
			}
			found = true
			for _, w := range want {
				if !mounts(&corev1.Pod{Spec: workload.Spec.Template.Spec}, w[0], w[1]) {
					t.Errorf("%s does not mount the key %s of %s", file, w[1], w[0])
				}
			}
		}
		if !found {
			t.Errorf("%s has no pods", file)
		}
	}
}

func TestTheStoreTakesClientsWithoutTLSWhileAnOlderReleaseIsToCome(t *testing.T) {
	i := install(t)
	i.pod("controller", "v2", StoreSecret)
	i.mode(store.Required, "before")
	state := new(corev1.ConfigMap)
	state.Namespace, state.Name = "sys", clusterbackends.StateName
	clusterbackends.AnnounceOlderRelease(state, i.now.Add(olderReleaseStays))
	i.make(state)
	i.mode(offered, "once it was announced")
	i.now = i.now.Add(olderReleaseStays + time.Second)
	i.mode(store.Required, "as none came")
}
