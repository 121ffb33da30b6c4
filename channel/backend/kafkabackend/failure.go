package kafkabackend

import (
	"errors"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// failure prefixes err with the operation's name, or returns nil if err is nil. Unless err already wraps an error of package
// backend, the result also wraps ErrUnavailable.
func failure(what string, err error) error {
	if err == nil {
		return nil
	}
	for _, e := range []error{
		backend.ErrNotFound, backend.ErrTooLarge, backend.ErrSealed, backend.ErrClosed, backend.ErrUnavailable,
	} {
		if errors.Is(err, e) {
			return fmt.Errorf("%s: %w", what, err)
		}
	}
	return fmt.Errorf("%s: %w", what, errors.Join(err, backend.ErrUnavailable))
}
