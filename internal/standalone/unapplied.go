package standalone

import (
	"encoding/json"
	"os"
	"path/filepath"
	"sync"

	"github.com/sidestep-dev/sidestep/channel"
	flows "github.com/sidestep-dev/sidestep/channel/flow"
)

// unappliedFile, next to the state file, stores the flow versions that were read but not applied yet, so that a crash does not lose them.
// Every version is needed to match stored events to their steps.
const unappliedFile = "unapplied.json"

// unapplied remembers flow versions that were read from the manifest files but not applied yet. It is locked and saved separately from the
// state, whose lock may be held for seconds. The zero value is empty.
type unapplied struct {
	mu       sync.Mutex
	path     string
	versions flows.Unapplied
}

// open loads the versions that an earlier process left in dir. The file is not synced, so a damaged file is ignored.
func (u *unapplied) open(dir string) {
	u.path = filepath.Join(dir, unappliedFile)
	if b, err := os.ReadFile(u.path); err != nil || json.Unmarshal(b, &u.versions) != nil || u.versions == nil {
		u.versions = make(flows.Unapplied)
	}
}

func (u *unapplied) add(t *channel.Table) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.versions.Add(t)
	return u.save()
}

func (u *unapplied) remember(former, next *channel.Table) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.versions.Remember(former, next)
}

// applied forgets the pending flow versions that table t now includes. It is called once t is saved in the state file.
func (u *unapplied) applied(t *channel.Table) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.versions) > 0 {
		u.versions.Applied(t)
		_ = u.save() // a stale file is harmless, as versions already in the state file are not added again
	}
}

func (u *unapplied) save() error {
	if len(u.versions) == 0 {
		return os.RemoveAll(u.path)
	}
	b, err := json.Marshal(u.versions)
	if err == nil {
		err = os.WriteFile(u.path+".new", b, 0o600)
	}
	if err != nil {
		return err
	}
	return os.Rename(u.path+".new", u.path)
}
