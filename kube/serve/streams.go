package serve

import (
	"fmt"

	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/internal/stream/kafkastream"
	"github.com/sidestep-dev/sidestep/internal/stream/natsstream"
	"github.com/sidestep-dev/sidestep/kube/secrets"
)

// streams returns what sources and sinks may use: their namespace's Secrets, and the servers that the operator allows.
func (p *process) streams() driver.Config {
	granted := &secrets.Granted{Reader: p.mirror.Reader, Label: secrets.StreamLabel}
	return driver.Config{Kafka: kafkastream.Driver{}, NATS: natsstream.Driver{}, Secrets: granted.Read, Allow: p.allowServer}
}

func (p *process) allowServer(namespace, server string) error {
	if stream.Allowed(p.resources.now().Config.Streams.AllowedServers).Allows(namespace, server) {
		return nil
	}
	return fmt.Errorf("the namespace %s may not reach the server %.300q: ask the operator to add it to streams.allowedServers in the ConfigMap %s/config-sidestep",
		namespace, server, p.Namespace)
}
