package serve

import (
	"context"
	"fmt"
	"os"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
	"github.com/sidestep-dev/sidestep/kube/watch"
	"github.com/sidestep-dev/sidestep/with/otlp"
)

// newTracer returns the tracer configured in config-observability. Like other Knative components, it reads that ConfigMap only at
// startup. On error, events are delivered without tracing.
func (p *process) newTracer(ctx context.Context) *telemetry.Tracer {
	t, err := p.openTracer(ctx)
	if err != nil {
		p.Logger.Error("there will be no traces until the next start", "error", err)
	}
	return t
}

func (p *process) openTracer(ctx context.Context) (*telemetry.Tracer, error) {
	cm := new(corev1.ConfigMap)
	err := p.cache.Get(ctx, types.NamespacedName{Namespace: p.Namespace, Name: watch.ObservabilityName}, cm)
	if apierrors.IsNotFound(err) {
		cm.Name, err = watch.ObservabilityName, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", watch.ObservabilityName, err)
	}
	all, err := watch.Config(cm)
	if err != nil {
		return nil, err
	}
	c := telemetry.TracingConfig{
		Protocol: all.Tracing.Protocol, Endpoint: all.Tracing.Endpoint, SamplingRate: all.Tracing.SamplingRate,
	}
	return telemetry.OpenTracer(ctx, c.WithEnvironment(os.Getenv), otlp.Exporter, telemetry.Service, p.Logger)
}
