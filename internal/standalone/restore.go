package standalone

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
)

// The state maps the groups in the logs to their subscriptions, and stored events cannot be delivered without it. A copy is
// therefore kept in the embedded server's folder, so that it is moved or backed up along with the logs.
//
//	DATA/state.json
//	DATA/jetstream/state.json    the copy
//	DATA/jetstream/jetstream/    the server's files

func (s *state) copyPath() string { return filepath.Join(filepath.Dir(s.path), storeFolder, stateFile) }

// saveCopy writes the backup copy of the state file.
func (s *state) saveCopy(content []byte) error {
	path := s.copyPath()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return replaceFile(path, content)
}

// begin creates the missing state file, from its backup if there is one. With no backup and no stored logs, it starts afresh with a new
// key. Stored logs without a backup are an error.
func (s *state) begin() error {
	b, err := os.ReadFile(s.copyPath())
	switch {
	case err == nil:
		if err := s.read(b); err != nil {
			return fmt.Errorf("%w; and its copy %s cannot be used: %w", s.missing(), s.copyPath(), err)
		}
		s.restored = true
		return s.save()
	case !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w; and its copy cannot be read: %w", s.missing(), err)
	}
	logs, err := natsbackend.HasLogs(filepath.Dir(s.copyPath()))
	if err != nil {
		return fmt.Errorf("look for what is stored: %w", err)
	}
	if logs {
		return s.missing()
	}
	s.Key = newKey()
	return s.save()
}

// missing returns the error for a missing state file, with the remedies.
func (s *state) missing() error {
	return fmt.Errorf("%s is missing, and %s has the logs of an earlier run: nobody else knows who has yet to get what is in them. "+
		"Restore it from a backup; or give another folder with --data; or, to begin anew without those events, delete %[2]s",
		s.path, filepath.Dir(s.copyPath()))
}

// damaged wraps err with advice to use the backup copy of the state file. Without a usable backup it returns err unchanged.
func (s *state) damaged(err error) error {
	if _, missing := os.Stat(s.copyPath()); missing != nil || s.restored {
		return err
	}
	return fmt.Errorf("%w; %s is a copy: delete the damaged file to go on from there", err, s.copyPath())
}
