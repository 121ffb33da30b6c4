package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// JetStream API error codes that this package handles (see server/errors.json in nats-server).
const (
	codeAccountFull           = 10002
	codeNoClusterLeader       = 10008
	codeInsufficientResources = 10023
	codeMaxConsumers          = 10026
	codeNoMessage             = 10037
	codeNoSequence            = 10043
	codeNoPeers               = 10005
	codeNoStream              = 10059
	codeNoSpace               = 10047
	codeTooLarge              = 10054
	codeStoreFailed           = 10077
	codeWrongLastSequence     = 10071
	codeWrongLastConstant     = 10164 // codeWrongLastSequence as reported by a replicated stream
	codeConsumerNotMade       = 10012
	codeConsumerExists        = 10148
	codeConsumerNameExists    = 10013
)

// noMajority is the advice shown when JetStream keeps reporting that it is temporarily unavailable.
const noMajority = "most of the servers (pods) that keep the data have to run: start those that are missing, and all goes on by itself"

// advice maps JetStream error codes, mostly of account limits, to remedies. The settings named are
// keys of config-sidestep.
var advice = map[int]string{
	10008: noMajority,
	10009: noMajority,
	10118: noMajority,
	10026: "each subscription, side log and stream needs a consumer: raise the account's max_consumers",
	10027: "raise the account's max_streams, or have fewer (nats.streams) before the first start",
	10035: "is JetStream in another domain, or shared by another account? See nats.domain and nats.apiPrefix",
	10039: "is JetStream in another domain, or shared by another account? See nats.domain and nats.apiPrefix",
	10113: "set nats.maxBytes",
	10122: "set nats.maxBytes to less, or spread it over more streams (nats.streams)",
}

// ErrNoLeader means that JetStream does not respond or has too few servers, as during a leader election. The condition is
// temporary, so a starting process should wait. It wraps backend.ErrUnavailable.
var ErrNoLeader = fmt.Errorf("%w", backend.ErrUnavailable)

// errDisconnected replaces the NATS client's misleading "outbound buffer limit exceeded". We turn off the client's reconnect buffer, so
// that error only means that the connection is down.
var errDisconnected = fmt.Errorf("no connection to NATS: %w", backend.ErrUnavailable)

// errManyRecords means that a log has reached its stream's per-subject message limit.
var errManyRecords = fmt.Errorf("too many records in one log: %w", backend.ErrFull)

// apiError converts an error of the JetStream API to an error of package backend.
func apiError(code int, text string) error {
	switch code {
	case codeTooLarge:
		return fmt.Errorf("%s: %w", text, backend.ErrTooLarge)
	case codeAccountFull, codeNoSpace, codeInsufficientResources:
		return fmt.Errorf("%s: %w", text, backend.ErrFull)
	case codeMaxConsumers:
		return fmt.Errorf("%s: %s: %w", text, advice[code], backend.ErrFull)
	case codeStoreFailed:
		if strings.Contains(text, "per subject") {
			return fmt.Errorf("%s: %w", text, errManyRecords)
		}
		if strings.Contains(text, "maximum") || strings.Contains(text, "no space") {
			return fmt.Errorf("%s: %w", text, backend.ErrFull)
		}
	}
	if a := advice[code]; a != "" {
		text += ": " + a
	}
	if advice[code] == noMajority || code == codeNoPeers {
		return fmt.Errorf("%s (%d): %w", text, code, ErrNoLeader)
	}
	return fmt.Errorf("%s (%d): %w", text, code, backend.ErrUnavailable)
}

// adminError wraps an error of an administrative call with the operation that failed.
func adminError(what string, err error) error {
	var api *jetstream.APIError
	switch {
	case err == nil:
		return nil
	case errors.Is(err, backend.ErrUnavailable), errors.Is(err, backend.ErrNotFound),
		errors.Is(err, backend.ErrClosed), errors.Is(err, backend.ErrSealed):
		return fmt.Errorf("%s: %w", what, err)
	case errors.As(err, &api):
		return fmt.Errorf("%s: %w", what, apiError(int(api.ErrorCode), api.Description))
	case errors.Is(err, nats.ErrReconnectBufExceeded):
		return fmt.Errorf("%s: %w", what, errDisconnected)
	case errors.Is(err, nats.ErrConnectionClosed):
		return fmt.Errorf("%s: %w", what, backend.ErrClosed)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, jetstream.ErrNoStreamResponse):
		return fmt.Errorf("%s: %w", what, errors.Join(err, ErrNoLeader))
	}
	return fmt.Errorf("%s: %w", what, errors.Join(err, backend.ErrUnavailable))
}

func hasCode(err error, code int) bool {
	var api *jetstream.APIError
	return errors.As(err, &api) && int(api.ErrorCode) == code
}

// contextError returns the error for a call that ctx interrupted, and whose outcome is therefore unknown.
func contextError(ctx context.Context) error {
	err := ctx.Err()
	// Include the context's cause if it says more than err. Compare with !=, because errors.Is would skip a cause that wraps err.
	if cause := context.Cause(ctx); cause != err {
		err = errors.Join(err, cause)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return errors.Join(err, ErrNoLeader)
	}
	return errors.Join(err, backend.ErrUnavailable)
}
