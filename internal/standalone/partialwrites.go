package standalone

import (
	"bytes"
	"fmt"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// A shell redirection empties the file before the command starts, and leaves the file empty if the command fails:
//
//	kustomize build . > flow.yaml
//
// We therefore ignore an edit that leaves a file empty, instead of removing all of the file's objects. To really remove them, delete the
// file, or leave only a comment in it.

// emptied returns an error if a file that used to have content is empty in the snapshot, or is no manifest any more.
func emptied(filled map[string]bool, files *manifest.Snapshot) error {
	for _, f := range files.Files {
		if filled[f.Name] && !hasContent(f) {
			return fmt.Errorf("%s is empty: it is read once it is written; to remove what it named, delete it or leave a comment in it", f.Name)
		}
	}
	for _, name := range files.Unrelated {
		if filled[name] {
			return fmt.Errorf("%s has no kind any more: to remove what it named, delete it or leave only a comment in it", name)
		}
	}
	return nil
}

func withContent(files *manifest.Snapshot) map[string]bool {
	filled := make(map[string]bool, len(files.Files))
	for _, f := range files.Files {
		filled[f.Name] = hasContent(f)
	}
	return filled
}

func hasContent(f manifest.File) bool { return len(bytes.TrimSpace(f.Data)) > 0 }
