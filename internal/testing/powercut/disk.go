// Package powercut simulates a power loss. From a process's strace output, it reconstructs the files that would have survived.
package powercut

import (
	"bufio"
	"encoding/hex"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// tracedCalls are the system calls by which a Go program changes files.
const tracedCalls = "openat,close,write,pwrite64,ftruncate,fsync,fdatasync,mkdirat,linkat,unlinkat,renameat,renameat2"

// Flags returns the strace flags that write a trace to the given file. They also delay syncs, so that more data is unsynced.
func Flags(trace string) []string {
	return []string{
		"-f", "--seccomp-bpf", "-qq", "-xx", "-s", "8388608", "-o", trace, "-e", "signal=none",
		"-e", "trace=" + tracedCalls, "-e", "inject=fsync,fdatasync:delay_enter=3000",
	}
}

// Disk replays strace output, and tracks which bytes under root have been synced. As on ext4 and XFS, a sync also persists all
// earlier file creations, renames and removals.
type Disk struct {
	root         string
	names, saved map[string]*recordedFile // current and synced directory entries; a folder maps to nil
	savedAt      int                      // number of the trace line at which the directory entries were last synced
	open         map[string]*descriptor
	unfinished   map[string]call // keyed by thread ID
	// Line is the number of the line that is being read.
	Line int
	// printed is called for each line that the traced program wrote to stdout, at that point in the trace.
	printed func(line string)
	// removed is called when a JetStream message file (.blk) has been removed or replaced.
	removed func()
	// BlockSyncs counts the syncs of JetStream's message files (.blk), ignoring those of object stores. Replaced counts how often
	// compaction replaced a message file.
	BlockSyncs, Replaced int
}

type recordedFile struct {
	changes []change
	synced  int // number of changes that have been synced
}

// change is a write at an offset or, if data is nil, a truncation to that offset.
type change struct {
	at   int
	data []byte
}

type descriptor struct {
	path   string
	file   *recordedFile
	offset int
	oSync  bool
}

// call is a system call in progress. A sync persists only what was written before it began, so the call remembers that state.
type call struct {
	name    string
	args    []string
	line    int
	changes int
	names   map[string]*recordedFile
}

// NewDisk returns an empty Disk that tracks the files under root. The trace must begin before that folder is created.
func NewDisk(root string, printed func(string), removed func()) *Disk {
	return &Disk{
		root: root, printed: printed, removed: removed,
		names: map[string]*recordedFile{}, open: map[string]*descriptor{}, unfinished: map[string]call{},
	}
}

// Replay reads a file that "strace -f -xx" has written.
func (d *Disk) Replay(trace string) error {
	f, err := os.Open(trace)
	if err != nil {
		return err
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	for lines.Buffer(nil, 64<<20); lines.Scan(); d.Line++ {
		thread, text, _ := strings.Cut(lines.Text(), " ")
		text = strings.TrimSpace(text)
		c, resumed := d.unfinished[thread], strings.HasPrefix(text, "<...")
		if name, args, ok := strings.Cut(text, "("); ok && !resumed {
			args, _, _ = strings.Cut(strings.TrimSuffix(args, " <unfinished ...>"), ")")
			c = d.begin(name, strings.Split(args, ", "))
			d.unfinished[thread] = c
		}
		if _, result, ok := strings.Cut(text, " = "); ok && result[0] != '-' && result[0] != '?' {
			d.finish(c, strings.Fields(result)[0])
		}
	}
	return lines.Err()
}

func (d *Disk) begin(name string, args []string) call {
	c := call{name: name, args: args, line: d.Line}
	switch fd := d.open[args[0]]; {
	case name == "close":
		delete(d.open, args[0])
	case name == "write" && args[0] == "1":
		d.printed(strings.TrimSpace(string(unquote(args[1]))))
	case strings.HasSuffix(name, "sync") && fd != nil:
		if c.names = maps.Clone(d.names); fd.file != nil {
			c.changes = len(fd.file.changes)
		}
	}
	return c
}

func (d *Disk) finish(c call, result string) {
	fd := d.open[c.args[0]]
	switch c.name {
	case "openat":
		d.opened(d.path(c.args), c.args[2], result)
	case "mkdirat":
		if path := d.path(c.args); path != "" {
			d.names[path] = nil
		}
	case "linkat":
		if path := d.path(c.args[2:]); path != "" {
			d.names[path] = d.names[d.path(c.args)]
		}
	case "unlinkat":
		if delete(d.names, d.path(c.args)); strings.HasSuffix(d.path(c.args), ".blk") {
			d.removed()
		}
	case "renameat", "renameat2":
		d.rename(d.path(c.args), d.path(c.args[2:]))
	}
	if fd == nil {
		return
	}
	switch c.name {
	case "write":
		fd.add(change{fd.offset, unquote(c.args[1])[:number(result)]})
		fd.offset += number(result)
	case "pwrite64":
		fd.add(change{number(c.args[3]), unquote(c.args[1])[:number(result)]})
	case "ftruncate":
		fd.add(change{at: number(c.args[1])})
	case "fsync", "fdatasync":
		if fd.file != nil {
			fd.file.synced = max(fd.file.synced, c.changes)
		}
		if c.line > d.savedAt {
			d.saved, d.savedAt = c.names, c.line
		}
		if strings.HasSuffix(fd.path, ".blk") && !strings.Contains(fd.path, "/OBJ_") {
			d.BlockSyncs++
		}
	}
}

func (d *Disk) opened(path, flags, result string) {
	if path == "" {
		return
	}
	file, exists := d.names[path]
	if !exists && strings.Contains(flags, "O_CREAT") {
		file = new(recordedFile)
		d.names[path] = file
	}
	fd := &descriptor{path: path, file: file, oSync: strings.Contains(flags, "O_SYNC")}
	if d.open[result] = fd; strings.Contains(flags, "O_TRUNC") {
		file.changes = append(file.changes, change{})
	}
	if strings.Contains(flags, "O_APPEND") {
		fd.offset = len(content(file.changes))
	}
}

func (fd *descriptor) add(c change) {
	if fd.file.changes = append(fd.file.changes, c); fd.oSync {
		fd.file.synced = len(fd.file.changes)
	}
}

func (d *Disk) rename(from, to string) {
	if strings.HasSuffix(to, ".blk") {
		d.Replaced++
		defer d.removed()
	}
	for path, file := range maps.Clone(d.names) {
		if rest, ok := strings.CutPrefix(path, from); ok && from != "" && (rest == "" || rest[0] == '/') {
			delete(d.names, path)
			d.names[to+rest] = file
		}
	}
}

// path resolves a directory descriptor and a name to a path. It returns "" for paths outside root.
func (d *Disk) path(args []string) string {
	path := string(unquote(args[1]))
	if folder := d.open[args[0]]; folder != nil {
		path = filepath.Join(folder.path, path)
	}
	if !strings.HasPrefix(path, d.root) {
		return ""
	}
	return filepath.Clean(path)
}

// Cut writes the files to a folder as a power loss would leave them now. Synced data always survives. Half of the time, nothing else does.
// Otherwise each file also keeps its unsynced changes up to a random point, since the OS may have flushed them. With allNames, unsynced
// file creations, renames and removals survive too.
func (d *Disk) Cut(to string, chance *rand.Rand, allNames bool) error {
	names, lucky := d.saved, chance.IntN(2) == 0
	if allNames {
		names = d.names
	}
	for _, path := range slices.Sorted(maps.Keys(names)) {
		file, path := names[path], to+strings.TrimPrefix(path, d.root)
		if file == nil {
			if err := os.MkdirAll(path, 0o700); err != nil {
				return err
			}
			continue
		}
		n := file.synced
		if lucky {
			n += chance.IntN(len(file.changes) - n + 1)
		}
		kept := slices.Clone(file.changes[:n])
		if n > file.synced && chance.IntN(2) == 0 { // simulate a torn write: keep only half of the last one
			kept[n-1].data = kept[n-1].data[:len(kept[n-1].data)/2]
		}
		if err := os.WriteFile(path, content(kept), 0o600); err != nil {
			return err
		}
	}
	return nil
}

func content(changes []change) (b []byte) {
	for _, c := range changes {
		b = append(b, make([]byte, max(0, c.at+len(c.data)-len(b)))...)
		if copy(b[c.at:], c.data); c.data == nil {
			b = b[:c.at]
		}
	}
	return b
}

func unquote(arg string) []byte {
	b, err := hex.DecodeString(strings.ReplaceAll(strings.Trim(arg, `"`), `\x`, ""))
	if err != nil {
		panic(fmt.Sprintf("strace wrote %.80s: %v", arg, err))
	}
	return b
}

func number(arg string) int {
	n, err := strconv.Atoi(arg)
	if err != nil {
		panic(err)
	}
	return n
}
