// Command inmemory runs the data plane of Knative's in-memory channel in one process, with five channels wired as a Sequence. It
// assembles Knative's own packages as knative.dev/eventing/pkg/reconciler/inmemorychannel/dispatcher does. Its argument is the
// address of the steps. It is a separate program, so that the other contenders do not link Knative's dependencies.
//
//	POST /bench/bench-kn-sequence-0 -> fanout handler -> step 1
//	POST /bench/bench-kn-sequence-1 <----- its answer ------+
//	...
//
// It uses the shipped defaults: synchronous delivery (the 202 is sent after the whole chain has run), 1000 idle connections per
// host, no metrics or tracing, logging at info, and no retries. Unlike in a cluster, it listens on loopback only, and routes by
// path rather than by host to avoid DNS (the shipped dispatcher supports both).
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"time"

	"go.opentelemetry.io/otel"
	"go.uber.org/zap"
	"k8s.io/apimachinery/pkg/types"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/eventing/pkg/apis/feature"
	"knative.dev/eventing/pkg/channel"
	"knative.dev/eventing/pkg/channel/fanout"
	"knative.dev/eventing/pkg/channel/multichannelfanout"
	"knative.dev/eventing/pkg/eventingtls"
	"knative.dev/eventing/pkg/kncloudevents"
	"knative.dev/pkg/apis"
	"knative.dev/pkg/network/handlers"
	"knative.dev/pkg/observability/metrics"
	"knative.dev/pkg/observability/tracing"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/workload"
)

const namespace = "bench"

func main() {
	flag.Parse()
	if err := run(flag.Arg(0)); err != nil {
		fmt.Fprintln(os.Stderr, "inmemory:", err)
		os.Exit(1)
	}
}

func run(steps string) error {
	ctx, cancel := process.WithParent(context.Background())
	defer cancel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return fmt.Errorf("listen: %w", err)
	}
	base := "http://" + l.Addr().String()
	channels, err := newChannels(ctx, base, steps)
	if err != nil {
		return err
	}
	// Build the same server as HTTPEventReceiver.StartListen, but on our own listener.
	s := &http.Server{
		ReadTimeout: 15 * time.Minute,
		Handler:     &handlers.Drainer{Inner: kncloudevents.CreateHandler(channels)},
	}
	defer context.AfterFunc(ctx, func() { s.Close() })()
	if err := process.Announce(process.Ready{URL: channelURL(base, 0)}); err != nil {
		return err
	}
	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve the channels: %w", err)
	}
	return nil
}

func channelName(i int) string             { return fmt.Sprintf("bench-kn-sequence-%d", i) }
func channelURL(base string, i int) string { return base + "/" + namespace + "/" + channelName(i) }

// newChannels does what the in-memory channel's reconciler does for the five
// channels of a Sequence.
func newChannels(ctx context.Context, base, steps string) (http.Handler, error) {
	logger, err := newLogger()
	if err != nil {
		return nil, err
	}
	mp, err := metrics.NewMeterProvider(ctx, metrics.DefaultConfig())
	if err != nil {
		return nil, fmt.Errorf("make the meter provider: %w", err)
	}
	tp, err := tracing.NewTracerProvider(ctx, tracing.DefaultConfig())
	if err != nil {
		return nil, fmt.Errorf("make the tracer provider: %w", err)
	}
	otel.SetTextMapPropagator(tracing.DefaultTextMapPropagator())
	features := feature.FromContextOrDefaults(ctx)
	kncloudevents.ConfigureConnectionArgs(&kncloudevents.ConnectionArgs{MaxIdleConns: 1000, MaxIdleConnsPerHost: 1000})
	dispatcher := kncloudevents.NewDispatcher(eventingtls.ClientConfig{}, nil,
		kncloudevents.WithMeterProvider(mp), kncloudevents.WithTraceProvider(tp))

	all := multichannelfanout.NewEventHandler(ctx, logger)
	for i := range workload.Steps {
		sub, err := subscription(i, base, steps)
		if err != nil {
			return nil, err
		}
		h, err := fanout.NewFanoutEventHandler(logger,
			fanout.Config{Subscriptions: []fanout.Subscription{*sub}}, // AsyncHandler: false
			nil, nil, nil, // no automatic event types: the feature is off by default
			dispatcher, mp, tp,
			channel.ResolveChannelFromPath(channel.ParseChannelFromPath),
			channel.OIDCTokenVerification(nil, ""), // unused: OIDC is off by default
			channel.ReceiverWithContextFunc(func(ctx context.Context) context.Context {
				return feature.ToContext(ctx, features)
			}),
		)
		if err != nil {
			return nil, fmt.Errorf("make the handler of channel %d: %w", i, err)
		}
		all.SetChannelHandler(namespace+"/"+channelName(i), h)
		kncloudevents.AddOrUpdateAddressableHandler(eventingtls.ClientConfig{}, sub.Subscriber, mp, tp)
		if sub.Reply != nil {
			kncloudevents.AddOrUpdateAddressableHandler(eventingtls.ClientConfig{}, *sub.Reply, mp, tp)
		}
	}
	return all, nil
}

// subscription subscribes step i+1 to channel i, and sends its replies to channel i+1. The last step has no reply channel.
func subscription(i int, base, steps string) (*fanout.Subscription, error) {
	step, err := apis.ParseURL(workload.StepURL(steps, i+1))
	if err != nil {
		return nil, fmt.Errorf("parse the address of the steps: %w", err)
	}
	name := channelName(i)
	spec := eventingduckv1.SubscriberSpec{
		Name:          &name,
		UID:           types.UID(name),
		SubscriberURI: step,
	}
	if i+1 < workload.Steps {
		spec.ReplyURI, err = apis.ParseURL(channelURL(base, i+1))
		if err != nil {
			return nil, fmt.Errorf("parse the address of a channel: %w", err)
		}
	}
	sub, err := fanout.SubscriberSpecToFanoutConfig(spec)
	if err != nil {
		return nil, fmt.Errorf("make subscription %d: %w", i, err)
	}
	sub.Namespace = namespace
	return sub, nil
}

func newLogger() (*zap.Logger, error) {
	config := zap.NewProductionConfig()
	config.OutputPaths = []string{"stderr"} // stdout is reserved for messages to the parent process
	logger, err := config.Build()
	if err != nil {
		return nil, fmt.Errorf("make the logger: %w", err)
	}
	return logger, nil
}
