package standalone

import (
	"bytes"
	"fmt"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// A shell empties a file before the command that writes it has begun, and leaves it
// empty if that fails:
//
//	kustomize build . > flow.yaml
//
// So a file that had content and has none is taken to be in the middle of a write, and not for the
// wish to remove all its objects. (For that, delete the file, or leave a comment in it.)

// emptied names a file that had content, and has none in a snapshot.
func emptied(filled map[string]bool, files *manifest.Snapshot) error {
	for _, f := range files.Files {
		if filled[f.Name] && !hasContent(f) {
			return fmt.Errorf("%s is empty: it is read once it is written; to remove what it named, delete it or leave a comment in it", f.Name)
		}
	}
	return nil
}

// withContent tells which files are not empty.
func withContent(files *manifest.Snapshot) map[string]bool {
	filled := make(map[string]bool, len(files.Files))
	for _, f := range files.Files {
		filled[f.Name] = hasContent(f)
	}
	return filled
}

func hasContent(f manifest.File) bool { return len(bytes.TrimSpace(f.Data)) > 0 }
