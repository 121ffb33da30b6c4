package natsbackend

import (
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	// leaderPoll is how often a connection asks whether its node knows the leader of the cluster.
	leaderPoll = 3 * time.Second
	// leaderlessPolls is how many denials in a row make a connection leave. An election is over sooner.
	leaderlessPolls = 3
	// leaveAttempts limits the reconnects in a row, as there may be no other node within reach.
	leaveAttempts = 5
)

// followMajority reconnects nc whenever its node has lost the majority of the cluster, until nc is closed. Such a node still answers
// pings, so the client library would stay.
func (c *connection) followMajority(nc *nats.Conn) {
	if nc.ConnectedClusterName() == "" {
		return
	}
	subject := c.config.api() + ".STREAM.NAMES" // only the leader answers with names, and a page past the end is empty
	closed := nc.StatusChanged(nats.CLOSED)
	go func() {
		for leaderless := 0; ; {
			select {
			case <-closed:
				return
			case <-time.After(leaderPoll):
			}
			m, err := nc.Request(subject, []byte(`{"offset":1000000}`), leaderPoll)
			if denied := nc.LastError(); errors.Is(denied, nats.ErrPermissionViolation) && strings.Contains(denied.Error(), subject) {
				return
			}
			var answer struct{ Error jetstream.APIError }
			if err != nil || json.Unmarshal(m.Data, &answer) != nil {
				continue // a timeout proves nothing: the cluster may be busy, and a reconnect would add to its load
			}
			if answer.Error.ErrorCode != codeNoClusterLeader {
				leaderless = 0
			} else if leaderless++; leaderless == leaderlessPolls {
				leaderless = 0
				c.config.Logger.Warn("the NATS node has lost the majority of its cluster; trying another node", "server", nc.ConnectedServerName())
				leaveNode(nc)
			}
		}
	}()
}

// leaveNode reconnects nc until it reaches another node. A reconnect may reach the same one: the client library can know a node both by
// name and by address, and a load balancer chooses at random.
func leaveNode(nc *nats.Conn) {
	changed := nc.StatusChanged(nats.CONNECTED, nats.CLOSED)
	defer nc.RemoveStatusListener(changed)
	from := nc.ConnectedServerId()
	for range leaveAttempts {
		if nc.ForceReconnect() != nil || <-changed == nats.CLOSED || nc.ConnectedServerId() != from {
			return
		}
	}
}
