package natsstream

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/internal/stream"
)

const (
	batchMessages = 256
	batchBytes    = 1 << 20
	pullExpiry    = time.Second
)

// puller keeps at most one pull request open. Unlike the iterators of nats.go it never asks ahead, so a paused source gets nothing.
type puller struct {
	*consumer
	inbox        string
	subscription *nats.Subscription
	arrived      chan *nats.Msg

	requests    int
	reply       string // of the open request
	asked, left int    // messages of the open request
	oversized   bool   // the next message exceeds batchBytes
}

func newPuller(c *consumer) (p *puller, err error) {
	p = &puller{consumer: c, inbox: c.nc.NewInbox() + ".", arrived: make(chan *nats.Msg, 4*batchMessages)}
	p.subscription, err = c.nc.ChanSubscribe(p.inbox+"*", p.arrived)
	return p, err
}

// ask opens a request, unless one is open. maxBytes may be 0, for no limit.
func (p *puller) ask(messages, maxBytes int) error {
	if p.left > 0 {
		return nil
	}
	if p.oversized {
		messages, maxBytes, p.oversized = 1, 0, false
	}
	p.requests++
	p.reply, p.asked, p.left = p.inbox+strconv.Itoa(p.requests), messages, messages
	return p.nc.PublishRequest("$JS.API.CONSUMER.MSG.NEXT."+p.source.Stream+"."+p.source.Group(), p.reply,
		fmt.Appendf(nil, `{"batch":%d,"max_bytes":%d,"expires":%d}`, messages, maxBytes, pullExpiry))
}

// next waits for a message. It returns nil if the server sends a status, or nothing.
func (p *puller) next(ctx context.Context) (*nats.Msg, error) {
	var silence <-chan time.Time
	if len(p.arrived) == 0 {
		silence = time.After(2 * pullExpiry)
	}
	select {
	case m := <-p.arrived:
		if m.Reply == "" {
			return nil, p.takeStatus(m)
		}
		p.left--
		return m, nil
	case <-silence: // a request can get lost, for example when the consumer gets another leader
		p.left = 0
		return nil, nil
	case <-p.life.Done():
		return nil, context.Cause(p.life)
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (p *puller) takeStatus(m *nats.Msg) error {
	if m.Subject != p.reply {
		return nil
	}
	switch status, text := m.Header.Get("Status"), m.Header.Get("Description"); {
	case status == "404", status == "408", text == "Batch Completed", text == "Leadership Change":
	case text == "Message Size Exceeds MaxBytes":
		p.oversized = p.left == p.asked
	case status == "400", strings.HasPrefix(text, "Exceeded MaxRequest"):
		return stream.Problemf(stream.Unsupported, "the consumer %s refuses to deliver (%.200s): change it, or use another consumerGroup", p.source.Group(), text)
	default:
		return p.reopen(strings.TrimSpace("answers " + status + " " + text))
	}
	p.left = 0
	return nil
}

// stop ends the open request, and returns the ack subjects of the messages that next has not returned.
func (p *puller) stop() (replies []string) {
	_ = p.nc.FlushTimeout(time.Second) // lets the messages on their way arrive
	_ = p.subscription.Unsubscribe()
	for len(p.arrived) > 0 {
		if m := <-p.arrived; m.Reply != "" {
			replies = append(replies, m.Reply)
		}
	}
	return replies
}
