package standalone

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// A shell empties a file before the command that writes it has begun, and leaves it
// empty if that fails:
//
//	kustomize build . > flow.yaml
//
// So a file that had content and has none is taken to be in the middle of a write, and not for the
// wish to remove all its objects. (For that, delete the file, or leave a comment in it.)

// load reads the files once they are written to the end.
func (p *process) load() (*manifest.Set, error) {
	if err := emptied(p.filled); err != nil {
		return nil, err
	}
	set, err := manifest.Loader{Env: p.Env}.Load(p.Paths)
	if err != nil {
		return nil, err
	}
	p.notice(set)
	// Again: it may have happened as they were read.
	return set, emptied(p.filled)
}

// emptied names a file that has no content any more.
func emptied(files []string) error {
	for _, f := range files {
		if _, err := os.Stat(f); err == nil && !hasContent(f) {
			return fmt.Errorf("%s is empty: it is read once it is written; to remove what it named, delete it or leave a comment in it", f)
		}
	}
	return nil
}

// withContent returns the files that are not empty.
func withContent(files []string) []string {
	return slices.DeleteFunc(slices.Clone(files), func(f string) bool { return !hasContent(f) })
}

func hasContent(file string) bool {
	f, err := os.Open(file)
	if err != nil {
		return false
	}
	defer f.Close()
	begin := make([]byte, 512)
	n, _ := io.ReadFull(f, begin)
	return n == len(begin) || strings.TrimSpace(string(begin[:n])) != ""
}
