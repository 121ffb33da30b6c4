package serve

import (
	"k8s.io/client-go/discovery"
	fakediscovery "k8s.io/client-go/discovery/fake"
	"k8s.io/client-go/kubernetes"
	authorizationv1 "k8s.io/client-go/kubernetes/typed/authorization/v1"
	fakeauthorizationv1 "k8s.io/client-go/kubernetes/typed/authorization/v1/fake"
	clienttesting "k8s.io/client-go/testing"
)

// fakeAPI is a minimal fake clientset for discovery and access reviews. client-go's own fake takes most of a minute to compile.
type fakeAPI struct {
	kubernetes.Interface
	clienttesting.Fake
}

func (f *fakeAPI) Discovery() discovery.DiscoveryInterfaces {
	return &fakediscovery.FakeDiscovery{Fake: &f.Fake}
}

func (f *fakeAPI) AuthorizationV1() authorizationv1.AuthorizationV1Interface {
	return &fakeauthorizationv1.FakeAuthorizationV1{Fake: &f.Fake}
}
