package standalone

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
)

// stateFile holds the state that must outlive the process beside the logs themselves.
const stateFile = "state.json"

// stateVersion is the format of the file. A file of a newer version is refused: guessing at it
// could delete the logs that it names.
const stateVersion = 1

// state has the facts that a restart needs. In a cluster these facts are in API objects; here they
// are in one file under --data.
type state struct {
	Version int `json:"version"`
	// Key signs internal headers on the log.
	Key []byte `json:"key"`
	// Keys are all accepted keys, as package signing writes them, and FirstKey is the original Key;
	// both are empty until it is replaced. A program that does not know of them accepts Key alone.
	Keys     string `json:"keys,omitempty"`
	FirstKey []byte `json:"firstKey,omitempty"`
	// UIDs of objects, by "kind/namespace/name". They name groups in the
	// logs: an object that keeps its name keeps its position.
	UIDs map[string]string `json:"uids"`
	// Table is the last table applied, including draining channels and subscriptions.
	Table channel.Table `json:"table"`
	// Deadlines until when removed channels ("namespace/name") and subscriptions (by UID) are
	// drained. Held ones have the deadline forever.
	Deadlines map[string]time.Time `json:"deadlines"`
	// Since is when a removed subscription's oldest event was stored, by the log of its leftovers.
	Since map[string]time.Time `json:"since,omitempty"`
	// Paused are the subscriptions, by "namespace/name", that nothing is delivered to, and since
	// when. A program that does not know of it delivers their events.
	Paused map[string]time.Time `json:"paused,omitempty"`
	// ClaimStores are the URLs of the stores that payloads may be in, the current store first.
	ClaimStores []string `json:"claimStores,omitempty"`
	// OwnClaims is the URL that the payloads' folder under --data had at first. Stored events name that store by it, wherever
	// the folder is now.
	OwnClaims string `json:"ownClaims,omitempty"`
	// PayloadServer has the nats:// stores that name no server. It is nil until a log has left that backend.
	PayloadServer *backends.Spec `json:"payloadServer,omitempty"`
	// Places of the channels' logs, by "namespace/name", and how the backends that
	// these name are reached.
	Places  map[string]swapbackend.Place `json:"places,omitempty"`
	Brokers map[string]backends.Spec     `json:"brokers,omitempty"`

	// StateLog is the log on an external broker that has a copy of the state; nil: there is none yet.
	StateLog *stateLogRef `json:"stateLog,omitempty"`

	path     string
	restored bool  // from the copy
	saved    int64 // counts the calls of save
	// shared are the keys in the file Config.Key, if there is one, which take the place of Key.
	shared []signing.Key
	// behind has the namespaces that have left the backend which the files name: see sharedmove.go.
	behind map[string]bool

	unapplied *unapplied
}

// openState reads the state under dir, or begins a new one.
func openState(dir string) (*state, error) {
	s := &state{
		Version:   stateVersion,
		UIDs:      map[string]string{},
		Deadlines: map[string]time.Time{},
		path:      filepath.Join(dir, stateFile),
	}
	s.unapplied = new(unapplied)
	s.unapplied.open(dir)
	b, err := os.ReadFile(s.path)
	if errors.Is(err, fs.ErrNotExist) {
		return s, s.begin()
	}
	if err != nil {
		return nil, fmt.Errorf("read state: %w", err)
	}
	if err := s.read(b); err != nil {
		return nil, fmt.Errorf("read state %s: %w", s.path, err)
	}
	return s, nil
}

// read decodes the state file.
func (s *state) read(b []byte) error {
	// The version first: all else may look different in another.
	var v struct {
		Version int `json:"version"`
	}
	if err := json.Unmarshal(b, &v); err != nil {
		return s.damaged(err)
	}
	if v.Version != stateVersion {
		return fmt.Errorf("version %d, this program knows %d", v.Version, stateVersion)
	}
	if err := json.Unmarshal(b, s); err != nil {
		return s.damaged(err)
	}
	if s.UIDs == nil || s.Deadlines == nil || slices.ContainsFunc(s.Table.Channels, func(c *channel.Channel) bool {
		return c == nil || slices.Contains(c.Subscriptions, nil)
	}) {
		return s.damaged(errors.New("it has null for its UIDs, its deadlines, a channel or a subscription"))
	}
	return nil
}

// save replaces the file in one step: a crash leaves the old one or the new.
func (s *state) save() error {
	s.saved++
	b, err := json.MarshalIndent(s, "", " ")
	if err == nil {
		err = replaceFile(s.path, b)
	}
	if err == nil {
		err = s.saveCopy(b)
	}
	if err != nil {
		return fmt.Errorf("save state: %w", err)
	}
	return nil
}

func replaceFile(path string, content []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // nothing to remove once it was renamed
	_, err = f.Write(content)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

// uid returns the UID of an object, a new one if it has none yet.
func (s *state) uid(kind, namespace, name string) string {
	key := uidKey(kind, namespace, name)
	if s.UIDs[key] == "" {
		s.UIDs[key] = s.newUID(key)
	}
	return s.UIDs[key]
}

// keys returns the keys for internal headers and payloads. The first signs, and the others'
// signatures are accepted.
func (s *state) keys() ([]signing.Key, error) {
	switch {
	case s.shared != nil:
		return s.shared, nil
	case s.Keys != "":
		return signing.Parse([]byte(s.Keys))
	}
	return []signing.Key{{Bytes: s.Key}}, nil
}

// replaceKey has key sign from now on.
func (s *state) replaceKey(key []byte, leaked bool, now time.Time) error {
	keys, err := s.keys()
	if err != nil {
		return err
	}
	if s.FirstKey == nil {
		s.FirstKey = s.Key
	}
	keys = signing.Replace(append(keys, signing.Key{Bytes: key, Role: signing.Next}), leaked, now)
	s.Key, s.Keys = key, string(signing.Format(keys))
	return s.save()
}

// identity names the process to its brokers, and stays the same when its key is replaced.
func (s *state) identity() []byte {
	if s.FirstKey != nil {
		return s.FirstKey
	}
	return s.Key
}

// forget drops the objects that have the UIDs, so that a later object of the same name gets a new UID.
func (s *state) forget(uids map[string]bool) {
	maps.DeleteFunc(s.UIDs, func(_, uid string) bool { return uids[uid] })
}
