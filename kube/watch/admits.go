package watch

import (
	"strings"

	"knative.dev/eventing/pkg/apis/feature"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// admits reports whether the channel accepts every event from a sender, given as "namespace/serviceaccount". It returns false if an
// EventPolicy allows only some events, because the ingress must then check each event.
func admits(flags feature.Flags, rules map[string]rule, c *v1alpha1.SidestepChannel, from string) bool {
	if !flags.IsOIDCAuthentication() {
		return true
	}
	if from == "" {
		return false
	}
	namespace, account, _ := strings.Cut(from, "/")
	switch {
	case len(c.Status.Policies) > 0:
		return permits(rules, c, "system:serviceaccount:"+namespace+":"+account)
	case flags.IsAuthorizationDefaultModeDenyAll():
		return false
	case flags.IsAuthorizationDefaultModeSameNamespace():
		return namespace == c.Namespace
	}
	return true
}
