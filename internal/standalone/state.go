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

// stateFile is the file for the state that must survive a restart, apart from the logs themselves.
const stateFile = "state.json"

// stateVersion is the format version of the state file. A newer file is rejected, because misreading it could delete logs.
const stateVersion = 1

// state has the facts that a restart needs. In a cluster these facts are in API objects; here they
// are in one file under --data.
type state struct {
	Version int `json:"version"`
	// Key signs the internal headers that Sidestep adds to stored records.
	Key []byte `json:"key"`
	// Keys and FirstKey are set once Key has been rotated. Keys lists all accepted keys, in the format of package signing. FirstKey is the
	// original Key. Older releases ignore both, and accept only Key.
	Keys     string `json:"keys,omitempty"`
	FirstKey []byte `json:"firstKey,omitempty"`
	// UIDs maps "kind/namespace/name" to an object's UID. Consumer groups are named by UID, so an object that keeps its name
	// keeps its position in the log.
	UIDs map[string]string `json:"uids"`
	// Table is the last table applied, including draining channels and subscriptions.
	Table channel.Table `json:"table"`
	// Deadlines has the drain deadlines of removed channels (keyed by "namespace/name") and subscriptions (keyed by UID). The
	// special value forever means that delivery has stopped and the remaining events are kept.
	Deadlines map[string]time.Time `json:"deadlines"`
	// Since keeps the true age of a removed subscription's events, because moving them to their own log resets their timestamps. The key is
	// the new log's name. The value is the original timestamp of its oldest event.
	Since map[string]time.Time `json:"since,omitempty"`
	// Paused maps the "namespace/name" of each paused subscription to the time when it was paused. Older releases ignore this
	// field and deliver the events.
	Paused map[string]time.Time `json:"paused,omitempty"`
	// ClaimStores are the URLs of the stores that payloads may be in, the current store first.
	ClaimStores []string `json:"claimStores,omitempty"`
	// OwnClaims is the URL that the payload folder under --data had at first. Stored events contain this URL, so we must still recognize it
	// after the folder has moved.
	OwnClaims string `json:"ownClaims,omitempty"`
	// PayloadServer remembers which server has the payloads, once logs start moving to another backend. Until then it is nil. It applies
	// to nats:// stores that name no server of their own.
	PayloadServer *backends.Spec `json:"payloadServer,omitempty"`
	// Places maps each channel's "namespace/name" to the backends that store its log. Brokers has the connection settings of
	// those backends.
	Places  map[string]swapbackend.Place `json:"places,omitempty"`
	Brokers map[string]backends.Spec     `json:"brokers,omitempty"`
	// Homes says which backend each namespace uses. It comes from the last configuration whose backends could be opened.
	Homes backends.Homes `json:"homes,omitzero"`

	// StateLog is the log on an external broker that stores a copy of the state, or nil if there is none yet.
	StateLog *stateLogRef `json:"stateLog,omitempty"`

	path     string
	restored bool  // the state file was restored from its backup copy
	saved    int64 // counts the calls of save
	// shared has the keys from the file Config.Key, if that is set. They are used instead of Key.
	shared []signing.Key
	// behind is the set of namespaces that other processes have moved off the configured backend: see sharedmove.go.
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

func (s *state) read(b []byte) error {
	// Check the version first, because another version may have a different structure.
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

// save replaces the state file atomically, so a crash leaves either the old or the new content.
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
	defer os.Remove(f.Name()) // a no-op after a successful rename
	_, err = f.Write(content)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

// uid returns an object's UID, generating it on first use.
func (s *state) uid(kind, namespace, name string) string {
	key := uidKey(kind, namespace, name)
	if s.UIDs[key] == "" {
		s.UIDs[key] = s.newUID(key)
	}
	return s.UIDs[key]
}

// keys returns the keys for internal headers and payloads. The first key signs; the others only verify.
func (s *state) keys() ([]signing.Key, error) {
	switch {
	case s.shared != nil:
		return s.shared, nil
	case s.Keys != "":
		return signing.Parse([]byte(s.Keys))
	}
	return []signing.Key{{Bytes: s.Key}}, nil
}

// replaceKey makes key the signing key, and saves the state.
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

// identity returns the first signing key that this data folder had. The process's name on a broker is derived from it, so the name survives
// key rotation.
func (s *state) identity() []byte {
	if s.FirstKey != nil {
		return s.FirstKey
	}
	return s.Key
}

// forget deletes the given UIDs, so that a later object of the same name gets a new UID.
func (s *state) forget(uids map[string]bool) {
	maps.DeleteFunc(s.UIDs, func(_, uid string) bool { return uids[uid] })
}
