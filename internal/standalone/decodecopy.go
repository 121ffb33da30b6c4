package standalone

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel"
)

// This file decodes the copy of the state that is kept on the broker. Other clients can write there, and a bad entry that reached
// the state file would break every later startup. So only entries that Sidestep itself could have written are kept.

// Limits on a decompressed state copy, enough for 100,000 channels. A decoded object takes far more memory than its JSON.
const (
	maxCopyBytes   = 64 << 20
	maxCopyObjects = 1 << 19
	// maxCopyPartitions is the maximum number of partitions that a manifest can give a channel.
	maxCopyPartitions = 256
)

// errNoCopy means that a record does not contain a valid copy of the state. A copy from a newer release gives a different error.
var errNoCopy = errors.New("it is no copy of a state")

// groupName matches the names that backend.Group allows.
var groupName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,128}$`)

// decodeCopy decodes a copy of the state and drops its invalid entries.
func decodeCopy(data []byte) (*stateCopy, error) {
	text, err := unpack(data)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoCopy, err)
	}
	c := new(stateCopy)
	err = json.Unmarshal(text, c)
	switch {
	case c.Version > stateVersion: // checked before err: a newer format may fail to decode
		return nil, fmt.Errorf("the copy of a state has version %d, this program knows %d", c.Version, stateVersion)
	case err != nil:
		return nil, fmt.Errorf("%w: %w", errNoCopy, err)
	case c.Version != stateVersion:
		return nil, fmt.Errorf("%w: it has version %d", errNoCopy, c.Version)
	}
	c.dropDamaged()
	return c, nil
}

// unpack decompresses data. It reads to the end, so that gzip verifies the checksum.
func unpack(data []byte) ([]byte, error) {
	packed, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(packed, maxCopyBytes+1))
	if err == nil && (len(text) > maxCopyBytes || bytes.Count(text, []byte("{")) > maxCopyObjects) {
		return nil, errors.New("it is too large")
	}
	return text, err
}

// dropDamaged removes and counts the invalid entries. If two entries contradict each other, the first one wins.
func (c *stateCopy) dropDamaged() {
	before := c.entries()
	type owner struct{ log, name string } // the subscription that uses a UID: its original channel and its full name
	owners, logs := make(map[string]owner), make(map[string]bool)
	var sound []*channel.Channel
	for _, ch := range c.Table.Channels {
		if !isSound(ch) || logs[ch.Log().Name] {
			continue
		}
		from, leftovers := leftoversFrom(ch)
		uids := make(map[string]bool)
		ch.Subscriptions = slices.DeleteFunc(ch.Subscriptions, func(sub *channel.Subscription) bool {
			if sub == nil || !groupName.MatchString(sub.UID) || uids[sub.UID] || !isName(sub.Namespace) || !isName(sub.Name) {
				return true
			}
			is := owner{from, sub.FullName()}
			if was, taken := owners[sub.UID]; taken && was != is || leftovers && ch.Log().Name != from+"/"+sub.UID {
				return true
			}
			owners[sub.UID], uids[sub.UID] = is, true
			return false
		})
		if !leftovers || len(ch.Subscriptions) == 1 {
			logs[ch.Log().Name] = true
			sound = append(sound, outline(ch))
		}
	}
	c.Table.Channels = sound
	taken := make(map[string]bool)
	for _, key := range slices.Sorted(maps.Keys(c.UIDs)) {
		uid := c.UIDs[key]
		_, name, _ := strings.Cut(key, "/")
		if is, inTable := owners[uid]; !groupName.MatchString(uid) || taken[uid] || inTable && is.name != name {
			delete(c.UIDs, key)
			continue
		}
		taken[uid] = true
	}
	c.damaged = before - c.entries()
}

// isSound reports whether the name and settings of c are valid for a log.
func isSound(c *channel.Channel) bool {
	if c == nil {
		return false
	}
	name, _, _ := strings.Cut(c.Name, "/")
	return isName(c.Namespace) && isName(name) && c.Namespace+"/" != stateLogs &&
		c.Partitions >= 0 && c.Partitions <= maxCopyPartitions && c.Replicas >= 0 && c.Retention >= 0
}

func isName(s string) bool { return s != "" && !strings.Contains(s, "/") }

func (c *stateCopy) entries() int {
	n := len(c.UIDs) + len(c.Table.Channels)
	for _, ch := range c.Table.Channels {
		if ch != nil {
			n += len(ch.Subscriptions)
		}
	}
	return n
}
