package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
)

// self is a member's client connection to its own server, used to query the cluster.
type self struct{ conn atomic.Pointer[nats.Conn] }

func (m *self) connect(s *server.Server, o *server.Options) (disconnect func(), _ error) {
	nc, err := nats.Connect("", nats.InProcessServer(s), nats.UserInfo(o.Username, o.Password), nats.Name("sidestep store"),
		nats.RetryOnFailedConnect(true), nats.MaxReconnects(-1), nats.IgnoreAuthErrorAbort(), nats.IgnoreDiscoveredServers())
	if err != nil {
		return nil, fmt.Errorf("connect the store to itself: %w", err)
	}
	m.conn.Store(nc)
	return nc.Close, nil
}

// consumerNames implements natsserver.ConsumerNames. It calls the API directly, because the client library would first query the
// stream's leader, which may be blocked waiting for this result.
func (m *self) consumerNames(ctx context.Context, stream string) (names []string, _ error) {
	nc := m.conn.Load()
	if nc == nil {
		return nil, errors.New("the store is starting")
	}
	for {
		answer, err := nc.RequestWithContext(ctx, fmt.Sprintf(server.JSApiConsumersT, stream), fmt.Appendf(nil, `{"offset":%d}`, len(names)))
		if err != nil {
			return nil, err
		}
		var page server.JSApiConsumerNamesResponse
		if err := json.Unmarshal(answer.Data, &page); err != nil || page.Error != nil {
			return nil, errors.Join(err, page.ToError())
		}
		if names = append(names, page.Consumers...); len(names) >= page.Total {
			return names, nil
		}
	}
}
