package manifest

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// folder is the part of a folder's content that matters to Load. Each list has paths, sorted by name.
type folder struct {
	files, subfolders []string
	links             []string // symbolic links to folders, which are not followed because they can form a loop
}

func readFolder(path string) (f folder, _ error) {
	entries, err := os.ReadDir(path)
	for _, e := range entries {
		name, at := e.Name(), filepath.Join(path, e.Name())
		switch {
		case strings.HasPrefix(name, "."), name == "node_modules":
		case e.IsDir():
			if !isDataFolder(at) {
				f.subfolders = append(f.subfolders, at)
			}
		case e.Type()&fs.ModeSymlink != 0 && isFolder(at):
			f.links = append(f.links, at)
		case slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(name))):
			f.files = append(f.files, at)
		}
	}
	return f, err
}

func isFolder(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// isDataFolder reports whether path is the --data of a standalone process, which people often keep beside their files.
func isDataFolder(path string) bool {
	_, noState := os.Stat(filepath.Join(path, "state.json"))
	_, noLock := os.Stat(filepath.Join(path, "lock"))
	return noState == nil && noLock == nil
}

// Folders returns the folders whose files Load reads for path: none for a file, else path itself and, if o.Recursive is set, the
// folders beneath it.
func (o Loader) Folders(path string) []string {
	if !isFolder(path) {
		return nil
	}
	all := []string{path}
	for i := 0; o.Recursive && i < len(all); i++ {
		f, _ := readFolder(all[i]) // Load reports the error
		all = append(all, f.subfolders...)
	}
	return all
}

// list expands a path to files.
func (l *loading) list(path string, o Loader, given []string) (files []string) {
	if path == Stdin || !isFolder(path) {
		return []string{path}
	}
	known := len(l.problems)
	var skipped []string
	for _, dir := range o.Folders(path) {
		f, err := readFolder(dir)
		if err != nil {
			l.unreadable(dir, err)
		}
		for _, file := range f.files {
			if strings.TrimSuffix(filepath.Base(file), filepath.Ext(file)) == "kustomization" { // kustomize's own configuration
				l.notice(file, "is passed over: give what kustomize makes of it with -f -")
			} else {
				files = append(files, file)
			}
		}
		for _, link := range worthNaming(f.links, given) {
			l.notice(filepath.Join(dir, link), "is passed over: it is a link to a folder; give it with -f")
		}
		if !o.Recursive {
			skipped = worthNaming(f.subfolders, given)
		}
	}
	const empty = "has no file that ends in .yaml, .yml or .json"
	switch names := strings.Join(skipped, ", "); {
	case len(files) == 0 && names != "":
		l.add(&Problem{File: path, Message: empty + "; add -R to read its subfolders: " + names})
	case len(files) == 0 && len(l.problems) == known:
		l.add(&Problem{File: path, Message: empty})
	case names != "":
		l.skipped = append(l.skipped, &Problem{File: path, Message: "has subfolders that are read only with -R: " + names})
	}
	return files
}

func (l *loading) notice(file, message string) {
	l.set.Notices = append(l.set.Notices, &Problem{File: file, Message: message})
}

// worthNaming returns the base names of the skipped folders that may hold manifests and are not among the given paths.
func worthNaming(skipped, given []string) (names []string) {
	for _, dir := range skipped {
		if !slices.ContainsFunc(given, func(path string) bool { return filepath.Clean(path) == dir }) && mayHoldManifests(dir) {
			names = append(names, filepath.Base(dir))
		}
	}
	return names
}

// maxSearched limits the folders that mayHoldManifests opens, so that a large tree beside the files does not slow each reload.
const maxSearched = 100

func mayHoldManifests(dir string) bool {
	for all, i := []string{dir}, 0; i < len(all); i++ {
		f, _ := readFolder(all[i]) // -R could not read this folder either
		if len(f.files) > 0 || i == maxSearched {
			return true
		}
		all = append(all, f.subfolders...)
	}
	return false
}

var (
	// toolFile matches the names of the files that other tools keep at the top of a project.
	toolFile = regexp.MustCompile(`^(func|package(-lock)?|[jt]sconfig|(docker-)?compose|Chart|values)\.\w+$`)
	// manifestKey matches a key that marks an object, a workflow or a workflow's test.
	manifestKey = regexp.MustCompile(`(^|[^\w-])(kind|document|do|cases)["']?\s*:`)
	anyKey      = regexp.MustCompile(`(?m)^[^#\n]*:|^\s*[\[{]`)
)

// isUnrelated reports whether a file that was found in a folder belongs to another tool. A source tree has such files under any name. A
// single folder is meant for manifests, so there a file without a kind is a mistake unless it has a well-known name.
func (o Loader) isUnrelated(name string, data []byte) bool {
	return (o.Recursive || toolFile.MatchString(filepath.Base(name))) && utf8.Valid(data) && !manifestKey.Match(data) && anyKey.Match(data)
}
