package standalone

import (
	"encoding/json"
	"os"
	"path/filepath"
	"sync"

	"github.com/sidestep-dev/sidestep/channel"
	flows "github.com/sidestep-dev/sidestep/channel/flow"
)

// unappliedFile is beside the state file while edits wait to be applied, so that a crash does not make one edit of them.
const unappliedFile = "unapplied.json"

// unapplied has the versions of flows that were read from the files, until the state has them. It has a lock and a file of
// its own, as the state's lock may be held for seconds. The zero value has no versions.
type unapplied struct {
	mu       sync.Mutex
	path     string
	versions flows.Unapplied
}

// open reads what an earlier process has left in dir. The file is not synced, so a loss of power may damage it: then it is passed over.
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

// applied is called once the state file has the table.
func (u *unapplied) applied(t *channel.Table) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.versions) > 0 {
		u.versions.Applied(t)
		_ = u.save() // versions that both files have count once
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
