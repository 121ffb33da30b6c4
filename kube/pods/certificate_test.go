package pods

import (
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/sidestep-dev/sidestep/colocate/sidecar"
)

func TestASidecarWithACertificateIsCalledWithTLSOrNotAtAll(t *testing.T) {
	certificateFor := func(ip string) string {
		_, certificate, err := sidecar.MakeCertificate(netip.MustParseAddr(ip))
		if err != nil {
			t.Fatal(err)
		}
		return string(certificate)
	}
	own := certificateFor("10.0.0.7")
	for message, refusal := range map[string]string{
		own:                        "",
		own[len(own)/2:]:           "has no certificate", // the kubelet truncates long messages from the front
		"":                         "has no certificate",
		certificateFor("10.0.0.8"): "not 10.0.0.7",
	} {
		o := newObjects()
		o.pod.Status.InitContainerStatuses = []corev1.ContainerStatus{{Name: "fetch"}, {
			Name: CertificateContainer, State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Message: message}},
		}}
		f := found(t, o.objects())
		if refusal == "" {
			if p := f.Map.Pods; len(p) != 1 || p[0].Sidecar != "https://10.0.0.7:9300" || p[0].Certificate != own {
				t.Errorf("found %+v, refused %v", p, f.Refusals)
			}
		} else if len(f.Map.Pods) != 0 || len(f.Refusals) != 1 || !strings.Contains(f.Refusals[0].Why, refusal) {
			t.Errorf("found %+v, refused %v; want %q", f.Map.Pods, f.Refusals, refusal)
		}
	}
}
