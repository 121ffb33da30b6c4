package standalone

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/base/socket"
)

// maxSecret limits the total size of a secret in bytes, as Kubernetes does.
const maxSecret = 1 << 20

// secretsIn returns a function that reads workflow secrets from the files FOLDER/NAMESPACE/NAME/KEY, or nil if folder is "". Each
// call rereads the files, so secrets never enter the table or the state, and changes take effect at once.
func secretsIn(folder string) channel.Secrets {
	if folder == "" {
		return nil
	}
	return func(_ context.Context, namespace, name string) (map[string]string, error) {
		keys, err := readSecret(filepath.Join(folder, namespace, name))
		where := namespace + "/" + name + " in the folder of --secrets" // callers see the error, so hide the local path
		switch failed := (*fs.PathError)(nil); {
		case errors.Is(err, fs.ErrNotExist), err == nil && len(keys) == 0:
			return nil, fmt.Errorf("make the folder %s, with a file for each key", where)
		case socket.IsShortage(err):
			return nil, channel.ErrSecretsAway
		case errors.As(err, &failed):
			return nil, fmt.Errorf("read the folder %s: %w", where, failed.Err)
		}
		return keys, err
	}
}

func readSecret(folder string) (map[string]string, error) {
	entries, err := os.ReadDir(folder)
	if err != nil {
		return nil, err
	}
	keys, size := map[string]string{}, int64(0)
	for _, entry := range entries {
		file := filepath.Join(folder, entry.Name())
		info, err := os.Stat(file) // not entry.Info: the files of a mounted Secret are symbolic links
		if err != nil || !info.Mode().IsRegular() || strings.HasPrefix(entry.Name(), ".") {
			continue
		}
		if size += info.Size(); size > maxSecret {
			return nil, fmt.Errorf("its files have more than %d MiB", maxSecret>>20)
		}
		value, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		keys[entry.Name()] = string(value)
	}
	return keys, nil
}
