package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
)

// This file has requests for the group types introduced in Kafka 4. They use the compact encoding (KIP-482).

var errGroup = errors.New("malformed answer about a group")

// DescribeGroup returns the unparsed description of a Kafka 4 consumer, share or streams group. Callers only search it for topic names.
func (b *Broker) DescribeGroup(ctx context.Context, api int16, group string) (description []byte, err error) {
	body := append(oneGroup(group), 0, 0) // IncludeAuthorizedOperations=false; no tagged fields
	var refused error
	err = b.withLink(ctx, func(ctx context.Context, l *link) error {
		answer, err := l.rawRequest(ctx, api, 1, 0, body)
		if err != nil {
			return err
		}
		r := &decoder{b: answer}
		if !r.oneGroup() {
			return errGroup
		}
		refused = r.refusal()
		description = append([]byte(nil), r.b...)
		return r.err(errGroup)
	})
	return description, errors.Join(err, refused)
}

// ShareGroupOffsets returns a share group's first unacked offset in each partition that it reads or has read. The offset is
// negative where the group has not started.
func (b *Broker) ShareGroupOffsets(ctx context.Context, group string) (at map[Partition]int64, err error) {
	body := append(oneGroup(group), 0, 0, 0) // null topic list (all topics); no tagged fields for the group or the request
	var refused error
	err = b.withLink(ctx, func(ctx context.Context, l *link) error {
		answer, err := l.rawRequest(ctx, apiShareGroupOffsets, 0, 0, body)
		if err != nil {
			return err
		}
		r := &decoder{b: answer}
		if !r.oneGroup() {
			return errGroup
		}
		at, refused = r.shareGroup()
		return r.err(errGroup)
	})
	return at, errors.Join(err, refused)
}

// oneGroup encodes the start of a request body: an array of length 1, and the group's name.
func oneGroup(group string) []byte {
	b := binary.AppendUvarint([]byte{2}, uint64(len(group)+1))
	return append(b, group...)
}

// oneGroup reads the start of a response, and reports whether the response covers exactly one group.
func (r *decoder) oneGroup() bool {
	r.tags()  // the header's tagged fields
	r.int32() // throttle time in ms
	return r.compactCount() == 1
}

// refusal reads an error code and its message.
func (r *decoder) refusal() error {
	err := ErrorOf(r.int16())
	if why := r.compactText(); err != nil && why != "" {
		return fmt.Errorf("%s %w", why, err)
	}
	return err
}

func (r *decoder) shareGroup() (map[Partition]int64, error) {
	at := make(map[Partition]int64)
	var errs []error
	r.compactText() // group ID
	for range r.compactCount() {
		topic := r.compactText()
		r.take(16) // topic ID
		for range r.compactCount() {
			p := Partition{topic, r.int32()}
			at[p] = r.int64()
			r.int32() // leader epoch
			errs = append(errs, r.refusal())
			r.tags()
		}
		r.tags()
	}
	return at, errors.Join(append(errs, r.refusal())...)
}

func (r *decoder) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	r.take(n)
	if n <= 0 {
		r.bad = true
		return 0
	}
	return v
}

// compactCount reads the number of entries that follow. Each entry takes at least a byte, so a larger number
// is malformed.
func (r *decoder) compactCount() int {
	n := r.uvarint()
	if n > uint64(len(r.b))+1 {
		r.bad = true
		return 0
	}
	return max(0, int(n)-1) // the encoded value is the count plus 1, or 0 for null
}

func (r *decoder) compactText() string { return string(r.take(r.compactCount())) }

func (r *decoder) tags() {
	for n := r.uvarint(); n > 0 && !r.bad; n-- {
		r.uvarint()
		r.take(int(min(r.uvarint(), maxResponse)))
	}
}

// err returns the given error if the buffer was too short, and nil otherwise.
func (r *decoder) err(malformed error) error {
	if r.bad {
		return malformed
	}
	return nil
}
