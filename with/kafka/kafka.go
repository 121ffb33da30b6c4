// Package kafka lets a program keep its logs on Kafka: set sidestep.Config.Kafka to Connect.
// For sources and sinks on Kafka, set sidestep.Config.KafkaTopics to Topics().
package kafka

import (
	"context"
	"log/slog"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/kafkabackend"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/internal/stream/kafkastream"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Connect connects to the brokers in k. instance is passed as kafkabackend.Config.Instance. It returns the same errors as
// kafkabackend.Connect.
func Connect(ctx context.Context, k *manifest.Kafka, instance string, logger *slog.Logger) (backend.Backend, error) {
	return kafkabackend.Connect(ctx, kafkabackend.Config{
		Brokers: k.Brokers, TLS: k.TLS, CAFile: k.Files.CAFile, CertFile: k.Files.CertFile, KeyFile: k.Files.KeyFile,
		Mechanism: k.SASL.Mechanism, UserFile: k.SASL.UserFile, PasswordFile: k.SASL.PasswordFile,
		TokenFile: k.SASL.TokenFile, TokenURL: k.SASL.TokenURL, Scopes: strings.Fields(k.SASL.Scope),
		Extensions: strings.Fields(k.SASL.Extensions), Region: k.SASL.Region, CredentialsFile: k.SASL.CredentialsFile,
		Settled: k.Settled, Compression: k.Compression, MaxRequestBytes: k.MaxRequestBytes,
		TopicTemplate: k.TopicTemplate, Partitions: k.Partitions, Replicas: k.ReplicationFactor, Retention: k.Retention,
		Instance: instance, Logger: logger,
	})
}

// Topics returns the client with which sources and sinks use Kafka topics.
func Topics() driver.Driver { return kafkastream.Driver{} }
