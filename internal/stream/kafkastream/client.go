// Package kafkastream reads and writes the user's own Kafka topics.
//
// A reader commits a group's offsets without joining the group, because the engine already chooses one process to read.
package kafkastream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/segmentio/kafka-go/sasl/plain"
	"github.com/segmentio/kafka-go/sasl/scram"

	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/internal/stream/internal/access"
)

const requestTimeout = 15 * time.Second

// Driver implements driver.Driver.
type Driver struct{}

// client has the connections of one reader or writer.
type client struct {
	cluster    *transport.Cluster
	goroutines transport.Goroutines
	life       context.Context
	stop       context.CancelFunc
	right      string // the operation that the login needs on the topics
	hasSASL    bool
}

func newClient(e *stream.Endpoint, a driver.Access, right string) (*client, error) {
	o := &transport.Options{
		Brokers: e.BootstrapServers, Timeout: requestTimeout, Untrusted: true,
		Dial: func(ctx context.Context, _, server string) (net.Conn, error) { return access.Dial(ctx, a, server) },
	}
	err := setLogin(o, a.Secret)
	if err != nil {
		return nil, err
	}
	c := &client{right: right, hasSASL: o.SASL != nil}
	c.life, c.stop = context.WithCancel(context.Background())
	if c.cluster, err = transport.New(c.life, o, &c.goroutines); err != nil {
		c.stop()
		return nil, err
	}
	return c, nil
}

func (c *client) Close() {
	c.stop()
	c.goroutines.Close()
	c.cluster.Close()
}

// setLogin reads Knative's keys. Its errors quote no value, because a password may have been put under the wrong key.
func setLogin(o *transport.Options, secret access.Secret) (err error) {
	if secret == nil {
		return nil
	}
	channel, hasSASL := strings.CutPrefix(strings.ToUpper(secret.Get("protocol")), "SASL_")
	switch channel {
	case "PLAINTEXT":
	case "SSL":
		o.TLSConfig, err = secret.TLS()
	default:
		return stream.Problemf(stream.SecretUnusable, "the Secret needs the key protocol, with PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")
	}
	if hasSASL && err == nil {
		o.SASL, err = mechanism(secret)
	}
	return err
}

func mechanism(secret access.Secret) (sasl.Mechanism, error) {
	name, user, password := strings.ToUpper(cmp.Or(secret.Get("sasl.mechanism"), "PLAIN")), secret.Get("user"), secret.Get("password")
	hash, known := map[string]scram.Algorithm{"PLAIN": nil, "SCRAM-SHA-256": scram.SHA256, "SCRAM-SHA-512": scram.SHA512}[name]
	switch {
	case !known:
		return nil, stream.Problemf(stream.SecretUnusable, "the Secret's sasl.mechanism: want PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512")
	case user == "" || password == "":
		return nil, stream.Problemf(stream.SecretUnusable, "the Secret needs the keys user and password for SASL")
	case hash == nil:
		return plain.Mechanism{Username: user, Password: password}, nil
	}
	m, err := scram.Mechanism(hash, user, password)
	if err != nil { // its message contains the password
		return nil, stream.Problemf(stream.SecretUnusable, "the Secret's user or password has a character that SCRAM does not allow")
	}
	return m, nil
}

// leaders asks for the leaders of a topic's partitions. A partition without a leader has -1.
func (c *client) leaders(ctx context.Context, topic string) (leaders []int32, err error) {
	err = c.cluster.Retry(ctx, topic, func() error {
		leaders, err = c.cluster.Refresh(ctx, topic)
		return err
	})
	return leaders, err
}

// refuseOwn recognizes the two topics of a Kafka backend that have no ID in their names: PREFIX.catalog and PREFIX.fleet.
func (c *client) refuseOwn(ctx context.Context, topic string) error {
	prefix, rest, _ := strings.Cut(topic, ".")
	sibling := map[string]string{"catalog": ".fleet", "fleet": ".catalog"}[rest]
	if sibling == "" {
		return nil
	}
	_, err := c.leaders(ctx, prefix+sibling)
	if err == nil {
		return stream.Problemf(stream.NotAuthorized, "the topic %s belongs to a Sidestep backend: use another topic", topic)
	}
	if isAny(err, kafka.UnknownTopicOrPartition, kafka.TopicAuthorizationFailed) {
		return nil
	}
	return err
}

func isAny(err error, targets ...error) bool {
	for _, target := range targets {
		if errors.Is(err, target) {
			return true
		}
	}
	return false
}

// explain turns an error about a topic into a *stream.Problem, if users can act on it.
func (c *client) explain(err error, topic string) error {
	if err == nil {
		return nil
	}
	if problem, ok := errors.AsType[*stream.Problem](err); ok {
		return problem
	}
	first, _, _ := strings.Cut(err.Error(), "\n") // there is a line for each broker
	switch {
	case errors.Is(err, kafka.UnknownTopicOrPartition):
		return stream.Problemf(stream.TopicNotFound, "the topic %s does not exist: create it, or correct its name", topic)
	case errors.Is(err, kafka.TopicAuthorizationFailed):
		return stream.Problemf(stream.NotAuthorized, "the login needs the right %s on the topic %s", c.right, topic)
	case errors.Is(err, kafka.SASLAuthenticationFailed):
		return stream.Problemf(stream.LoginFailed, "the broker refuses the login: check the Secret's user, password and sasl.mechanism")
	case isAny(err, kafka.UnsupportedSASLMechanism, kafka.IllegalSASLState):
		return stream.Problemf(stream.LoginFailed, "check the Secret's protocol and sasl.mechanism: %.400s", first)
	case errors.Is(err, transport.ErrTLS) || access.IsTLSRefusal(err):
		return stream.Problemf(stream.LoginFailed, "check the Secret's protocol, ca.crt and user.crt: %.400s", first)
	case errors.Is(err, transport.ErrMayWantTLS):
		return stream.Problemf(stream.Unreachable, "the broker hangs up: if it wants TLS, spec.auth needs a Secret whose protocol is SSL or SASL_SSL")
	case errors.Is(err, io.ErrUnexpectedEOF) && !c.hasSASL:
		return stream.Problemf(stream.Unreachable, "the broker hangs up: if it wants a login, spec.auth needs a Secret whose protocol is SASL_SSL or SASL_PLAINTEXT")
	case errors.Is(err, kafka.UnsupportedVersion):
		return stream.Problemf(stream.Unsupported, "%.400s", first)
	case errors.Is(err, context.Canceled):
		return fmt.Errorf("topic %s: %w", topic, err)
	}
	return stream.Problemf(stream.Unreachable, "topic %s: %.400s", topic, first)
}
