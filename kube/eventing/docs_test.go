package eventing

import (
	"context"
	"os"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"knative.dev/eventing/pkg/apis/config"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/eventing/pkg/apis/eventing"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	"sigs.k8s.io/yaml"
)

// With the defaults in config/brokers, Knative's webhook sets no retries for Brokers of our class,
// and the usual ones for Brokers of other classes.
func TestShippedDefaultsLeaveRetriesToUs(t *testing.T) {
	t.Parallel()
	ctx := withShippedDefaults(t)
	for class, filledIn := range map[string]bool{Class: false, "MTChannelBasedBroker": true} {
		b := &eventingv1.Broker{ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: "b", Annotations: map[string]string{eventing.BrokerClassKey: class},
		}}
		for range 2 { // the webhook applies defaults on create and again on update
			b.SetDefaults(ctx)
		}
		if (b.Spec.Delivery != nil) != filledIn {
			t.Errorf("class %s: spec.delivery is %+v", class, b.Spec.Delivery)
		}
		if err := b.Validate(ctx); err != nil {
			t.Errorf("class %s: %v", class, err)
		}
	}
}

// withShippedDefaults returns a context in which Broker.SetDefaults applies the defaults in config/brokers.
func withShippedDefaults(t *testing.T) context.Context {
	t.Helper()
	text, err := os.ReadFile("../../config/brokers/defaults.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var shown corev1.ConfigMap
	if err := yaml.Unmarshal(text, &shown); err != nil {
		t.Fatal(err)
	}
	defaults, err := config.NewDefaultsConfigFromConfigMap(&shown)
	if err != nil {
		t.Fatal(err)
	}
	return config.ToContext(t.Context(), &config.Config{Defaults: defaults})
}

// Knative's webhook gives a Broker ten retries if it has spec.config or lacks the class annotation. The manual and the Trigger's
// status advise setting "delivery: {}" to prevent that. This test checks the advice.
func TestAnEmptyDeliveryKeepsKnativesRetriesOffABrokerWithAConfig(t *testing.T) {
	ctx := withShippedDefaults(t)
	for want, delivery := range map[string]*eventingduckv1.DeliverySpec{
		"write delivery: {}":                nil,
		"dispatch.retry in config-sidestep": {},
	} {
		b := broker(Class)
		b.Spec.Config = &duckv1.KReference{APIVersion: "v1", Kind: "ConfigMap", Name: "config-br-default-channel"}
		b.Spec.Delivery = delivery
		b.SetDefaults(ctx)
		if filledIn := b.Spec.Delivery.Retry != nil; filledIn != (delivery == nil) {
			t.Errorf("spec.delivery %+v became %+v", delivery, b.Spec.Delivery)
		}
		c := ready(t, b, wanting("b"))
		c.known("t-kn-trigger")
		c.run(c.triggers, "t")
		if says := c.trigger().Status.GetCondition("RetriesKnown"); !strings.Contains(says.Message, want) {
			t.Errorf("got %q, want %q", says.Message, want)
		}
	}
}
