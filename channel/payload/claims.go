package payload

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/disk"
)

// Defaults of the limits.
const (
	DefaultThreshold     = 256 << 10
	DefaultMaxEventBytes = 5 << 30
	DefaultLinkTTL       = time.Hour
	DefaultDiskBudget    = 4 << 30
)

// ClaimsConfig says where payloads are stored and served. Room is required.
type ClaimsConfig struct {
	Room *claimcheck.Checkroom
	// LinkBase is the URL at which links are served, without a path or trailing slash. If empty, payloads are sent by value.
	LinkBase string
	// LinkAt, if set, overrides LinkBase. It is called for each link, so the base URL may change.
	LinkAt func() string
	// SpoolDir is an existing directory for buffering large data between steps. "" means that the payload store is used instead.
	SpoolDir string

	// Threshold, MaxEventBytes and LinkTTL are fallbacks for the same settings in channel.Config.Tuning.
	//
	// Deprecated: use channel.Config.Tuning.
	Threshold int
	// Deprecated: use channel.Config.Tuning.
	MaxEventBytes int64
	// Deprecated: use channel.Config.Tuning.
	LinkTTL time.Duration
}

// Claims stores the data of events that are too large for a log. It is the event.PayloadStore of
// ingress and egress. Where no store is configured, a nil *Claims leaves all data in its event.
type Claims struct {
	room   *claimcheck.Checkroom
	spool  *disk.Spool
	config atomic.Pointer[ClaimsConfig]
}

var (
	_ event.PayloadStore = (*Claims)(nil)
	_ event.Buffering    = (*Claims)(nil)
)

// NewClaims returns a Claims. It needs no closing; the caller remains responsible for the Checkroom's stores.
func NewClaims(c ClaimsConfig) (*Claims, error) {
	if c.Room == nil {
		return nil, errors.New("configure claims: no checkroom")
	}
	claims := &Claims{room: c.Room, spool: disk.NewSpool(c.SpoolDir)}
	if err := claims.set(c); err != nil {
		return nil, err
	}
	return claims, nil
}

// SetLimits is the old name of Tune.
//
// Deprecated: use channel.Dispatcher.Tune, which takes all limits.
func (c *Claims) SetLimits(threshold int, maxEventBytes int64, linkTTL time.Duration) error {
	return c.Tune(threshold, maxEventBytes, linkTTL)
}

// Tune changes the limits, from the next event on. Zero means the default. An error changes nothing.
func (c *Claims) Tune(threshold int, maxEventBytes int64, linkTTL time.Duration) error {
	next := *c.config.Load()
	next.Threshold, next.MaxEventBytes, next.LinkTTL = threshold, maxEventBytes, linkTTL
	return c.set(next)
}

func (c *Claims) set(config ClaimsConfig) error {
	if config.Threshold == 0 {
		config.Threshold = DefaultThreshold
	}
	if config.MaxEventBytes == 0 {
		config.MaxEventBytes = DefaultMaxEventBytes
	}
	if config.LinkTTL == 0 {
		config.LinkTTL = DefaultLinkTTL
	}
	if config.Threshold < 0 || config.MaxEventBytes < int64(config.Threshold) {
		return fmt.Errorf("configure claims: threshold of %d bytes and at most %d bytes an event: want 0 < threshold <= most",
			config.Threshold, config.MaxEventBytes)
	}
	c.config.Store(&config)
	return nil
}

// Room returns the underlying payload store, which also manages quotas and notes (small named objects).
func (c *Claims) Room() *claimcheck.Checkroom { return c.room }

// LinkBase returns the current base URL of links, or "" if none are served.
func (c *Claims) LinkBase() string {
	config := c.config.Load()
	if config.LinkAt != nil {
		return config.LinkAt()
	}
	return config.LinkBase
}

// LinkTTL returns how long a link may be used.
func (c *Claims) LinkTTL() time.Duration { return c.config.Load().LinkTTL }

// Threshold implements event.PayloadStore.
func (c *Claims) Threshold() int { return c.config.Load().Threshold }

// Limit implements event.PayloadStore.
func (c *Claims) Limit() int64 { return c.config.Load().MaxEventBytes }

// Memory implements event.Buffering.
func (c *Claims) Memory(length int64) int64 { return c.room.Memory(length) }

// Store implements event.PayloadStore.
func (c *Claims) Store(ctx context.Context, in event.Incoming) (event.Payload, error) {
	return c.store(ctx, in, c.config.Load().MaxEventBytes)
}

// StoreAccepted is like Store without the size limit, for data that has already been accepted.
func (c *Claims) StoreAccepted(ctx context.Context, in event.Incoming) (event.Payload, error) {
	return c.store(ctx, in, 0)
}

func payloadOf(in event.Incoming, limit int64) claimcheck.Payload {
	p := claimcheck.Payload{
		Owner: in.Owner, ContentType: in.ContentType, Head: in.Head, Rest: in.Rest, Length: in.Length, Limit: limit,
	}
	if len(p.ContentType) > claimcheck.MaxContentType {
		p.ContentType = "" // too long to store: the event keeps it, but links are served without it
	}
	return p
}

func (c *Claims) store(ctx context.Context, in event.Incoming, limit int64) (event.Payload, error) {
	p := payloadOf(in, limit)
	same, _ := in.Same.(*claimed)
	if same != nil && (in.Length < 0 || in.Length == same.Size()) && AwaitStored(ctx, same) == nil {
		p.Same = &same.claim
	}
	claim, err := c.room.Store(ctx, p)
	if err != nil {
		return nil, Error(err)
	}
	stored := &claimed{claims: c, claim: claim}
	stored.shared.Store(same != nil && (same.shared.Load() || same.retained.Load()) && same.claim.Object == claim.Object)
	return stored, nil
}

// Admit returns an error if a namespace cannot currently store a payload of the given length, which is negative if unknown.
func (c *Claims) Admit(namespace string, length int64) error {
	if c == nil {
		return nil
	}
	return Error(c.room.Room(namespace, length))
}

// IsLarge reports whether e's data is too large for a record and is not in the payload store yet.
func (c *Claims) IsLarge(e *event.Event) bool {
	return c != nil && (e.Payload == nil && len(e.Data) > c.Threshold() || Spooled(e))
}

// Delete deletes a payload that no record refers to any more. If that fails, the sweeper deletes it later.
func (c *Claims) Delete(ctx context.Context, p event.Payload) {
	if stored, ok := p.(*claimed); ok {
		_, _ = c.room.Discard(ctx, stored.claim) // ignore the error: Discard has reported it to the metrics observer
	}
}

// Rehome prepares a large event for publishing to a channel, by putting its data into the payload store under that channel's namespace. The
// data may come from memory, the local disk or another namespace.
//
// The last argument is an optional stored payload that may have the same content. If it does, it is reused to save the upload.
func (c *Claims) Rehome(ctx context.Context, to *flow.Channel, e *event.Event, same event.Payload) (*event.Event, error) {
	if e.Payload == nil && c.IsLarge(e) {
		p, err := c.StoreAccepted(ctx, event.Incoming{
			Owner: ownerOf(to.LogName()), ContentType: e.DataContentType, Head: e.Data, Length: int64(len(e.Data)), Same: same,
		})
		if err != nil {
			return nil, err
		}
		return With(e, p), nil
	}
	in := event.Incoming{ContentType: e.DataContentType, Length: e.Size(), Same: same}
	if p, ok := e.Payload.(*claimed); ok && p.claim.Namespace() != to.Namespace {
		c, in.ContentType, in.Same = p.claims, p.claim.ContentType, nil
	} else if !Spooled(e) {
		return e, nil
	}
	from, err := e.Payload.Open(ctx)
	if err != nil {
		return nil, err
	}
	defer from.Close()
	in.Owner, in.Rest = ownerOf(to.LogName()), from
	copied, err := c.StoreAccepted(ctx, in)
	if err != nil {
		return nil, err
	}
	return With(e, copied), nil
}
