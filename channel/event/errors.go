package event

import (
	"errors"
	"fmt"
)

// Decoding errors. Their messages explain the problem and the remedy, and are safe to show to the sender.
var (
	// ErrNotCloudEvent: the message is in none of the CloudEvents modes.
	ErrNotCloudEvent = errors.New("not a CloudEvent: neither a ce-specversion header " +
		"(binary mode) nor Content-Type: " + StructuredContentType + " (structured mode)")
	// ErrBatch: the message uses batched mode, and must be split first.
	ErrBatch = errors.New("batched CloudEvents are not supported here: send one event per request")
	// ErrEncoding: a message in structured mode is compressed.
	ErrEncoding = errors.New("a compressed event in structured mode cannot be read: " +
		"send it uncompressed, or in binary mode, where data may have any Content-Encoding")
	// ErrAttributes: the attributes exceed MaxHeader.
	ErrAttributes = errors.New("the attributes of the event are too large")
	// ErrInvalid: the message claims to be a CloudEvent but violates the specification.
	ErrInvalid = errors.New("invalid CloudEvent")
)

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrInvalid, fmt.Errorf(format, args...))
}
