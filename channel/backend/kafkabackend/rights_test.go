package kafkabackend

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

// right is a Kafka ACL: it allows one operation on some resources.
type right struct {
	resource, name, pattern, operation string
}

// documented returns the ACLs that docs/administration/backends.md lists as required.
func documented(t *testing.T) (all []right) {
	t.Helper()
	page, err := os.ReadFile("../../../docs/administration/backends.md")
	must(t, err)
	for line := range strings.Lines(string(page)) {
		cells := strings.Split(line, "|")
		if len(cells) != 7 || !strings.Contains(cells[2], "`") {
			continue
		}
		for operation := range strings.SplitSeq(cells[4], ",") {
			all = append(all, right{
				resource: strings.TrimSpace(cells[1]), name: strings.Trim(cells[2], " `"),
				pattern: strings.TrimSpace(cells[3]), operation: strings.TrimSpace(operation),
			})
		}
	}
	if len(all) != 10 {
		t.Fatalf("%d rights are documented: %v", len(all), all)
	}
	return all
}

func TestTheDocumentedCommandsGrantTheDocumentedRights(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/administration/backends.md")
	must(t, err)
	var granted []right
	for line := range strings.Lines(string(page)) {
		words := strings.Fields(line)
		if len(words) < 3 || words[0] != "acls" {
			continue
		}
		r := right{resource: strings.TrimPrefix(words[1], "--"), name: strings.Trim(words[2], "'"), pattern: "literal"}
		if r.resource == "cluster" {
			r.name = "kafka-cluster"
		}
		for i, option := range words[:len(words)-1] {
			switch option {
			case "--resource-pattern-type":
				r.pattern = words[i+1]
			case "--operation":
				r.operation = words[i+1]
				granted = append(granted, r)
			}
		}
	}
	if want := documented(t); !slices.Equal(granted, want) {
		t.Errorf("the commands grant %v, and the table has %v", granted, want)
	}
}

func (r *right) parse(t *testing.T) (of kmsg.ACLResourceType, pattern kmsg.ACLResourcePatternType, operation kmsg.ACLOperation) {
	t.Helper()
	var err error
	of, err = kmsg.ParseACLResourceType(r.resource)
	must(t, err)
	pattern, err = kmsg.ParseACLResourcePatternType(r.pattern)
	must(t, err)
	operation, err = kmsg.ParseACLOperation(r.operation)
	must(t, err)
	return of, pattern, operation
}

func allow(t *testing.T, address string, rights ...right) {
	t.Helper()
	r := kmsg.NewCreateACLsRequest()
	for _, right := range rights {
		c := kmsg.NewCreateACLsRequestCreation()
		c.ResourceType, c.ResourcePatternType, c.Operation = right.parse(t)
		c.ResourceName, c.Principal, c.Host, c.PermissionType = right.name, "User:sidestep", "*", kmsg.ACLPermissionTypeAllow
		r.Creations = append(r.Creations, c)
	}
	answer, err := r.RequestWith(ctxOf(t), client(t, address))
	must(t, err)
	for _, result := range answer.Results {
		must(t, kerr.ErrorForCode(result.ErrorCode))
	}
}

func forbid(t *testing.T, address string, right right) {
	t.Helper()
	f := kmsg.NewDeleteACLsRequestFilter()
	f.ResourceType, f.ResourcePatternType, f.Operation = right.parse(t)
	f.ResourceName, f.PermissionType = &right.name, kmsg.ACLPermissionTypeAllow
	r := kmsg.NewDeleteACLsRequest()
	r.Filters = append(r.Filters, f)
	answer, err := r.RequestWith(ctxOf(t), client(t, address))
	must(t, err)
	if len(answer.Results) != 1 || len(answer.Results[0].MatchingACLs) != 1 {
		t.Fatalf("%v: %v", right, answer.Results)
	}
}

// useAll exercises every operation that an installation needs, and returns any error.
func useAll(ctx context.Context, c Config, timeout time.Duration) (err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	said := &warnings{}
	c.Logger = said.logger()
	b, err := Connect(ctx, c)
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, b.Close(ctx))
		if text := said.String(); text != "" {
			err = errors.Join(err, errors.New(text))
		}
	}()
	log := "test/" + newID()
	side := backend.SideLog(log, "g", "retry")
	for _, name := range []string{log, side} {
		if _, err := b.EnsureLog(ctx, backend.Log{Name: name}); err != nil {
			return err
		}
		if err := useLog(ctx, b, name); err != nil {
			return err
		}
	}
	r := newRemover(b)
	if err := errors.Join(r.runOnce(ctx), r.runOnce(ctx), b.retention.runOnce(ctx)); err != nil {
		return err
	}
	e, err := b.catalog.find(ctx, log)
	if err != nil {
		return err
	}
	start, err := b.cluster.Offsets(ctx, transport.Earliest, transport.Partition{Topic: e.Topic, Index: 0})
	if err == nil && start[0] != 1 {
		err = fmt.Errorf("the first record is %d, want 1", start[0])
	}
	if err != nil {
		return err
	}
	return errors.Join(b.Seal(ctx, log), b.DeleteGroup(ctx, log, "g"), b.DeleteLog(ctx, log))
}

// useLog sends one record through a log.
func useLog(ctx context.Context, b *Backend, log string) error {
	if err := b.EnsureGroup(ctx, log, backend.Group{Name: "g"}); err != nil {
		return err
	}
	sub, err := b.Subscribe(ctx, log, "g", backend.Options{})
	if err != nil {
		return err
	}
	if err := b.Publish(ctx, log, &backend.Record{}); err != nil {
		return err
	}
	d, err := sub.Receive(ctx)
	if err != nil {
		return err
	}
	if err := errors.Join(sub.Ack(d), sub.Close()); err != nil {
		return err
	}
	lag, err := b.Lag(ctx, log, "g")
	if err == nil && lag.Records != 0 {
		err = fmt.Errorf("%d records are not settled", lag.Records)
	}
	return err
}

func TestTheDocumentedRightsAreWhatIsNeeded(t *testing.T) {
	if testing.Short() {
		t.Skip("it starts a broker of its own")
	}
	t.Parallel()
	ca, keystore := certificate(t)
	broker := kafkabroker.StartForTest(t, kafkabroker.Options{
		Secure: &kafkabroker.Secure{Keystore: keystore, User: "sidestep", Password: "geheim"},
		Properties: map[string]string{
			"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS",
		},
	})
	c := Config{
		Brokers: []string{broker.SecureAddress}, TLS: true, CAFile: ca, Mechanism: "SCRAM-SHA-512", UserFile: file(t, "sidestep"),
		PasswordFile: file(t, "geheim"), RequestTimeout: 10 * time.Second, AckWait: 2 * testAckWait, Refresh: time.Hour,
	}
	// A broker that has just started is slow on a busy machine. Without some rights only the timeout ends the attempt, so toFail is short.
	const toSucceed, toFail = 3 * time.Minute, 20 * time.Second
	rights := documented(t)
	allow(t, broker.Address, rights...)
	if err := useAll(t.Context(), c, toSucceed); err != nil {
		t.Fatalf("with all documented rights: %v", err)
	}
	commitAs(t, broker.Address, "of-another-program", "sidestep.fleet", 0)
	create := kmsg.NewCreateTopicsRequest()
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions, topic.ReplicationFactor = "orders", 1, 1
	create.Topics = append(create.Topics, topic)
	orders := client(t, broker.Address)
	_, err := create.RequestWith(ctxOf(t), orders)
	must(t, err)
	must(t, orders.ProduceSync(ctxOf(t), &kgo.Record{Topic: "orders"}).FirstErr())
	memberOf(t, broker.Address, "of-one-with-the-newer-protocol", "orders", true)
	for _, missing := range rights {
		forbid(t, broker.Address, missing)
		err := useAll(t.Context(), c, toFail)
		if err == nil {
			t.Errorf("all works without %+v", missing)
		} else if !strings.Contains(err.Error(), "uthoriz") && !strings.Contains(err.Error(), "allow ") && !strings.Contains(err.Error(), "not settled") {
			t.Errorf("without %+v it does not say why it fails: %v", missing, err)
		}
		allow(t, broker.Address, missing)
	}
	if err := useAll(t.Context(), c, toSucceed); err != nil {
		t.Errorf("with all of them again: %v", err)
	}
}
