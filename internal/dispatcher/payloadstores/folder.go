package payloadstores

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/filestore"
)

// FolderURL converts an absolute OS path to a file URL. For example, C:\claims becomes file:///C:/claims.
func FolderURL(path string) string {
	path = filepath.ToSlash(path)
	if !strings.HasPrefix(path, "/") {
		path = "/" + path
	}
	return (&url.URL{Scheme: "file", Path: path}).String()
}

// folderOf returns the path of the folder that a URL names.
func folderOf(u *url.URL) string {
	path := filepath.FromSlash(u.Path)
	if onDisk := path[1:]; filepath.VolumeName(onDisk) != "" {
		return onDisk
	}
	return path
}

func openFile(_ context.Context, u *url.URL, o URLOptions) (claimcheck.Store, error) {
	folder := folderOf(u)
	if o.Existing {
		if _, err := os.Stat(folder); err != nil {
			return nil, fmt.Errorf("%w: %w", claimcheck.ErrUnavailable, err)
		}
	}
	if o.Sync {
		return filestore.OpenSynced(folder)
	}
	return filestore.Open(folder)
}
