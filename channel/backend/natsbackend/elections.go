package natsbackend

import (
	"strings"

	"github.com/nats-io/nats.go"
)

// Only the leader of a replicated consumer knows its open pull requests and the records sent for them. After an election, a
// member would wait in vain until it gives its requests up (pullSilence). To recover sooner, we listen for election
// advisories and send new requests at once.

// elections is the subject on which the broker announces elections.
const elections = "$JS.EVENT.ADVISORY.CONSUMER.LEADER_ELECTED.*.*"

// watchElections subscribes to leader election advisories. If the user lacks permission, recovery from an election is just slower.
func (b *Backend) watchElections() error {
	if b.config.Server != nil {
		return nil // an embedded server is not clustered, so it has no elections
	}
	_, err := b.nc.Subscribe(elections, b.elected)
	return err
}

func (b *Backend) elected(m *nats.Msg) {
	rest, name := cutLast(m.Subject)
	_, stream := cutLast(rest)
	var members []*member
	b.mu.RLock()
	for _, m := range b.members {
		if m.consumer == name && m.stream == stream {
			members = append(members, m)
		}
	}
	b.mu.RUnlock()
	for _, m := range members {
		m.pullAnew()
	}
}

// pullAnew replaces the member's pull requests, which may be lost together with records that were sent for them.
func (m *member) pullAnew() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.forget()
	if m.order != nil {
		m.order.doubt()
	}
	m.b.rejoin(m) // cancel the old requests, in case the broker still has them
	m.ask()
}

// cutLast cuts off the last token of a subject.
func cutLast(subject string) (rest, token string) {
	i := strings.LastIndexByte(subject, '.')
	return subject[:max(i, 0)], subject[i+1:]
}
