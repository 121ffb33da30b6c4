package backends

import (
	"context"
	"errors"
	"log/slog"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Kafka connects to a Kafka backend; package with/kafka implements it. It is injected, so that programs without Kafka need not link the
// client.
type Kafka = func(ctx context.Context, k *manifest.Kafka, instance string, logger *slog.Logger) (backend.Backend, error)

var errNoKafka = errors.New("this program was built without Kafka: use another backend, the whole dispatcher, " +
	"or in a program of your own sidestep.Config.Kafka")

// NATS connects to the servers that n names. It returns the same errors as natsbackend.Connect.
func NATS(ctx context.Context, n *manifest.NATS, logger *slog.Logger) (backend.Backend, error) {
	return natsbackend.Connect(ctx, natsbackend.Config{
		URL: n.URL, CredentialsFile: n.CredentialsFile, NKeyFile: n.NKeyFile, TokenFile: n.TokenFile,
		User: n.User, PasswordFile: n.PasswordFile,
		CAFile: n.TLS.CAFile, CertFile: n.TLS.CertFile, KeyFile: n.TLS.KeyFile, TLSFirst: n.TLSFirst,
		Domain: n.Domain, APIPrefix: n.APIPrefix, InboxPrefix: n.InboxPrefix,
		Replicas: n.Replicas, Streams: n.Streams, MaxBytes: n.MaxBytes, Memory: n.Memory, Logger: logger,
	})
}
