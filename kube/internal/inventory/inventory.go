package inventory

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// Key is the inventory's key in the ConfigMap's binaryData. Older releases do not touch binaryData, so they preserve it.
const Key = "inventory.json.gz"

const (
	// maxEncoded leaves room for the settings in the 1 MiB of a ConfigMap.
	maxEncoded = 896 << 10
	maxDecoded = 64 << 20
)

// ID identifies a consumer group on a log.
type ID struct {
	Log   string `json:"log"`
	Group string `json:"group"`
}

// Entry describes a consumer group, including the state that cannot be recovered from its flow's manifests.
type Entry struct {
	ID
	// Name is the subscription's name, or "" if the group was only discovered in a backend.
	Name  string         `json:"name,omitempty"`
	Place v1alpha1.Place `json:"place"`
	// Removed is true if the group's subscription is deleted, temporary or unknown. A restore from backup does not wait for it.
	Removed bool `json:"removed,omitempty"`
	// Paused is the value of the channel's annotation that pauses subscriptions.
	Paused string `json:"paused,omitempty"`
	// Listens holds the event filters of a workflow's listen tasks. It includes those of earlier definitions, as runs may still use them.
	Listens []v1alpha1.Listen `json:"listens,omitempty"`
}

// List is sorted by log and group.
type List []Entry

// Sorted sorts the entries in place and removes duplicate IDs, keeping the first.
func Sorted(all []Entry) List {
	slices.SortStableFunc(all, func(a, b Entry) int { return cmp.Or(cmp.Compare(a.Log, b.Log), cmp.Compare(a.Group, b.Group)) })
	return slices.CompactFunc(all, func(a, b Entry) bool { return a.ID == b.ID })
}

// Of returns the entries of a log.
func (l List) Of(log string) List {
	first, _ := slices.BinarySearchFunc(l, log, func(e Entry, log string) int { return cmp.Compare(e.Log, log) })
	end := first
	for end < len(l) && l[end].Log == log {
		end++
	}
	return l[first:end:end]
}

// Without returns l minus the consumer groups that are also in others.
func (l List) Without(others List) (rest List) {
	for _, e := range l {
		if !slices.ContainsFunc(others.Of(e.Log), func(o Entry) bool { return o.Group == e.Group }) {
			rest = append(rest, e)
		}
	}
	return rest
}

// Encode returns the list as gzipped JSON, to be stored under Key.
func (l List) Encode() ([]byte, error) {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	if err := errors.Join(json.NewEncoder(w).Encode(l), w.Close()); err != nil {
		return nil, fmt.Errorf("encode the inventory: %w", err)
	}
	if b.Len() > maxEncoded {
		return nil, fmt.Errorf("the inventory of %d subscriptions takes %d bytes, and has room for %d", len(l), b.Len(), maxEncoded)
	}
	return b.Bytes(), nil
}

// Decode is the inverse of Encode. Empty input yields an empty List.
func Decode(b []byte) (List, error) {
	if len(b) == 0 {
		return nil, nil
	}
	var all []Entry
	r, err := gzip.NewReader(bytes.NewReader(b))
	if err == nil {
		err = json.NewDecoder(io.LimitReader(r, maxDecoded)).Decode(&all)
	}
	if err != nil {
		return nil, fmt.Errorf("decode %s: %w", Key, err)
	}
	return Sorted(all), nil
}
