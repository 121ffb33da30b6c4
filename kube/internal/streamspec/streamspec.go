// Package streamspec converts the specs of SidestepSources and SidestepSinks to the types of package stream, so that the controller
// and the dispatchers judge a spec alike.
package streamspec

import (
	"errors"

	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// Source converts the spec of the named source.
func Source(namespace, name string, s *v1alpha1.SidestepSourceSpec) *stream.Source {
	return &stream.Source{
		Endpoint: stream.Endpoint{Namespace: namespace, Name: name, BootstrapServers: s.BootstrapServers, URL: s.NATS.URL, Secret: s.Auth.Secret.Ref.Name},
		Topics:   s.Topics, Stream: s.NATS.Stream, Subjects: s.NATS.Subjects, ConsumerGroup: s.ConsumerGroup, InitialOffset: s.InitialOffset,
	}
}

// Sink converts the spec of the named sink.
func Sink(namespace, name string, s *v1alpha1.SidestepSinkSpec) *stream.Sink {
	return &stream.Sink{
		Endpoint: stream.Endpoint{Namespace: namespace, Name: name, BootstrapServers: s.BootstrapServers, URL: s.NATS.URL, Secret: s.Auth.Secret.Ref.Name},
		Topic:    s.Topic, Subject: s.NATS.Subject,
	}
}

// Validate returns all mistakes of a source or sink, one on each line.
func Validate(namespace string, of *v1alpha1.StreamOfChannel) (err error) {
	var mistakes []stream.Mistake
	switch {
	case of.IsSource():
		mistakes = Source(namespace, of.Name, of.Source).Validate()
		if other := of.Source.Sink.Ref.Namespace; other != "" && other != namespace {
			mistakes = append(mistakes, stream.Mistake{Field: "sink.ref.namespace", Message: "want a flow in the source's own namespace, " + namespace})
		}
	case of.Sink != nil:
		mistakes = Sink(namespace, of.Name, of.Sink).Validate()
	default:
		return errors.New("spec.stream: want source or sink")
	}
	for _, m := range mistakes {
		err = errors.Join(err, m)
	}
	return err
}
