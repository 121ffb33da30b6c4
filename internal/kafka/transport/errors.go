package transport

import (
	"context"
	"errors"
	"fmt"

	"github.com/segmentio/kafka-go"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// ErrorOf converts a Kafka error code to an error that wraps the matching error of package backend.
func ErrorOf(code int16) error {
	switch e := kafka.Error(code); e {
	case 0:
		return nil
	case kafka.MessageSizeTooLarge, kafka.RecordListTooLarge:
		return fmt.Errorf("%w: %w", e, backend.ErrTooLarge)
	case kafka.UnknownTopicOrPartition:
		return fmt.Errorf("%w: %w", e, backend.ErrNotFound)
	case kafka.KafkaStorageError:
		return fmt.Errorf("%w: %w", e, backend.ErrFull)
	default:
		return fmt.Errorf("%w: %w", e, backend.ErrUnavailable)
	}
}

// Retriable reports whether the request should be sent again: to another broker, or to the same
// one a little later.
func Retriable(err error) bool {
	for _, e := range []kafka.Error{
		kafka.NotLeaderForPartition, kafka.LeaderNotAvailable, kafka.ReplicaNotAvailable, kafka.FencedLeaderEpoch,
		kafka.UnknownLeaderEpoch, kafka.KafkaStorageError, kafka.NotCoordinatorForGroup, kafka.GroupCoordinatorNotAvailable,
		kafka.GroupLoadInProgress, kafka.NotController,
	} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

// ContextError returns the error for a call that ctx interrupted, and whose outcome is therefore unknown.
func ContextError(ctx context.Context) error {
	err := ctx.Err()
	cause := context.Cause(ctx)
	if errors.Is(cause, backend.ErrClosed) {
		return cause
	}
	// Add the cause, unless it is err itself. Do not use errors.Is: a cause that wraps err has details that we want to keep.
	if cause != err {
		err = errors.Join(err, cause)
	}
	return errors.Join(err, backend.ErrUnavailable)
}
