package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// API keys of the requests that kafka-go does not implement. See Kafka's protocol guide for their fields.
const (
	apiMetadata           = 3 // kafka-go lacks the versions that return topic IDs
	apiDeleteRecords      = 21
	DescribeConsumerGroup = 69 // KIP-848
	DescribeShareGroup    = 77 // KIP-932
	DescribeStreamsGroup  = 89 // KIP-1071
	apiShareGroupOffsets  = 90 // KIP-932
)

var rawRequests = map[int16]bool{
	apiMetadata: true, apiDeleteRecords: true, DescribeConsumerGroup: true, DescribeShareGroup: true, DescribeStreamsGroup: true, apiShareGroupOffsets: true,
}

var ErrNoSuchRequest = errors.New("the broker does not know this request")

// rawRequest sends an already encoded request. The returned response body is valid until the next call. The argument "flexible" is the
// first API version whose header has tagged fields (KIP-482).
func (l *link) rawRequest(ctx context.Context, api, maxVersion, flexible int16, body []byte) ([]byte, error) {
	version, ok := l.rawVersions[api]
	if !ok {
		return nil, fmt.Errorf("request %d: %w", api, ErrNoSuchRequest)
	}
	version = min(version, maxVersion)
	defer l.begin(ctx)()
	l.last++
	b := make([]byte, 4, 32+len(l.client)+len(body))
	b = binary.BigEndian.AppendUint16(b, uint16(api))
	b = binary.BigEndian.AppendUint16(b, uint16(version))
	b = binary.BigEndian.AppendUint32(b, uint32(l.last))
	b = appendText(b, l.client)
	if version >= flexible {
		b = append(b, 0)
	}
	b = append(b, body...)
	binary.BigEndian.PutUint32(b, uint32(len(b)-4))
	if _, err := l.conn.Write(b); err != nil {
		return nil, l.failed(ctx, err)
	}
	return l.receive(ctx)
}

func appendText(b []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint16(b, uint16(len(s))), s...)
}

// DeleteRecords makes a leader delete the records before an offset.
func (b *Broker) DeleteRecords(ctx context.Context, upto map[Partition]int64) error {
	body := binary.BigEndian.AppendUint32(nil, uint32(len(upto)))
	for p, offset := range upto {
		body = appendText(body, p.Topic)
		body = binary.BigEndian.AppendUint32(body, 1)
		body = binary.BigEndian.AppendUint32(body, uint32(p.Index))
		body = binary.BigEndian.AppendUint64(body, uint64(offset))
	}
	body = binary.BigEndian.AppendUint32(body, uint32(b.c.timeout.Milliseconds()))
	var refused error
	err := b.withLink(ctx, func(ctx context.Context, l *link) error {
		answer, err := l.rawRequest(ctx, apiDeleteRecords, 1, 2, body)
		if err != nil {
			return err
		}
		r := &decoder{b: answer}
		r.int32() // throttle time in ms
		for range r.count(6) {
			topic := string(r.take(int(r.int16())))
			for range r.count(14) {
				index := r.int32()
				r.int64() // the new low watermark
				if err := ErrorOf(r.int16()); err != nil && !errors.Is(err, backend.ErrNotFound) && !Retriable(err) {
					refused = fmt.Errorf("remove records of topic %s, partition %d: %w", topic, index, err)
				}
			}
		}
		if r.bad {
			return errors.New("malformed answer to a removal of records")
		}
		return nil
	})
	return errors.Join(err, refused)
}
