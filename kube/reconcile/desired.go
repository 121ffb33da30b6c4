package reconcile

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"knative.dev/eventing/pkg/apis/feature"
	"knative.dev/eventing/pkg/auth"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	"knative.dev/pkg/kmeta"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/sequence"
)

// The names of a channel's finalizer and annotation.
const (
	// Finalizer blocks the deletion of a channel until its log has been deleted.
	Finalizer = channellog.Finalizer
	// subscribable is the annotation that tells Knative which version of the channel contract a channel implements.
	subscribable = "messaging.knative.dev/subscribable"
)

// ServiceLabels returns the labels of each channel's Service.
func ServiceLabels() map[string]string { return map[string]string{v1alpha1.RoleLabel: "channel"} }

// service returns the Service behind a channel's host name: an alias of the dispatchers' Service.
func service(c *v1alpha1.SidestepChannel, dispatcher string) *corev1.Service {
	return &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{
			Name:            sequence.ServiceName(c.Name),
			Namespace:       c.Namespace,
			Labels:          ServiceLabels(),
			OwnerReferences: []metav1.OwnerReference{*kmeta.NewControllerRef(c)},
		},
		Spec: corev1.ServiceSpec{
			Type:         corev1.ServiceTypeExternalName,
			ExternalName: dispatcher,
			Ports:        []corev1.ServicePort{{Name: "http", Port: 80}},
		},
	}
}

// addresses returns a channel's addresses for the given feature flags. caCerts is nil if clients need no custom CA.
func addresses(
	c *v1alpha1.SidestepChannel, flags feature.Flags, dispatcher, domain string, caCerts *string,
) (address duckv1.Addressable, all []duckv1.Addressable) {
	name := func(s string) *string { return &s }
	plain := duckv1.Addressable{
		Name: name("http"),
		URL:  apis.HTTP(sequence.Host(c.Namespace, c.Name, domain)),
	}
	secure := duckv1.Addressable{Name: name("https"), URL: apis.HTTPS(dispatcher), CACerts: caCerts}
	secure.URL.Path = fmt.Sprintf("/%s/%s", c.Namespace, c.Name)
	if flags.IsOIDCAuthentication() {
		audience := auth.GetAudience(c.Recipient())
		plain.Audience, secure.Audience = &audience, &audience
	}
	switch {
	case flags.IsPermissiveTransportEncryption():
		return plain, []duckv1.Addressable{secure, plain}
	case flags.IsStrictTransportEncryption():
		return secure, []duckv1.Addressable{secure}
	}
	return plain, nil
}
