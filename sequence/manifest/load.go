package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/sequence"
)

// maxFileBytes bounds a file. A thousand Sequences are far below.
const maxFileBytes = 16 << 20

// Stdin is the path that stands for the standard input, which is read once: a later Load gets the
// same content.
const Stdin = "-"

// stdin is the content of the standard input.
var stdin = sync.OnceValues(func() ([]byte, error) { return readAll(os.Stdin) })

func readAll(r io.Reader) ([]byte, error) { return io.ReadAll(io.LimitReader(r, maxFileBytes+1)) }

// Load reads files, and the files in folders that end in .yaml, .yml or .json (or .YAML), in the order of
// paths and, in a folder, of names. Like kubectl it does not descend into folders within a folder; it
// passes over hidden files, which editors leave. A file that is named twice is read once. A folder
// without such a file is a problem: more often its volume is not mounted than it is meant to be empty.
//
// The error, unless nil, is of type Problems.
func Load(paths []string) (*Set, error) { return Loader{}.Load(paths) }

// Parse is Load for one file that is in memory; name is for messages.
func Parse(name string, data []byte) (*Set, error) {
	l := newLoading()
	l.read(name, data)
	return l.finish()
}

// ParseOnCluster is Parse where Secrets can be read: config-sidestep may name them in
// place of files.
func ParseOnCluster(name string, data []byte) (*Set, error) {
	l := newLoading()
	l.secrets = true
	l.read(name, data)
	return l.finish()
}

// loading is the state of one Load.
type loading struct {
	env      map[string]string // see Loader
	decode   func(*document, value)
	secrets  bool                // may be named
	keep     func(*yaml.Node)    // gets each object; nil: nobody does
	replaced map[objectKey]value // objects that are passed over, as others have taken their place
	files    []string
	known    map[string]bool // files, by absolute path
	problems Problems

	places map[*sequence.Destination]Problem // gets where each destination stands; nil: nobody asks

	inMemory bool // the note on InMemoryChannels was given

	set      *Set
	declared map[objectKey]value // where each object's name stands
	configs  map[string]value    // where the ConfigMaps' names stand
	checks   []func(*index)      // checks that need all objects
}

func newLoading() *loading {
	return &loading{
		decode:   (*document).decode,
		known:    make(map[string]bool),
		set:      newSet(),
		declared: make(map[objectKey]value),
		configs:  make(map[string]value),
	}
}

// Limits of what is kept of a file's problems. Aliases repeat them, and each has the names of all fields around it.
const (
	maxProblems = 10_000
	maxField    = 1 << 10
)

func (l *loading) add(p *Problem) {
	if len(p.Field) > maxField {
		p.Field = strings.ToValidUTF8(p.Field[:maxField], "") + "..."
	}
	if len(l.problems) < maxProblems {
		l.problems = append(l.problems, p)
	}
}

// list expands a path to files.
func (l *loading) list(path string) []string {
	if path == Stdin {
		return []string{path}
	}
	info, err := os.Stat(path)
	if err != nil {
		l.unreadable(path, err)
		return nil
	}
	if !info.IsDir() {
		return []string{path}
	}
	entries, err := os.ReadDir(path) // sorted by name
	if err != nil {
		l.unreadable(path, err)
		return nil
	}
	var files []string
	for _, e := range entries {
		name := e.Name()
		ext := filepath.Ext(name)
		switch strings.ToLower(ext) {
		case ".yaml", ".yml", ".json":
		default:
			continue
		}
		if strings.HasPrefix(name, ".") {
			continue
		}
		file := filepath.Join(path, name)
		if strings.TrimSuffix(name, ext) == "kustomization" { // it is about the files beside it
			l.set.Notices = append(l.set.Notices, &Problem{File: file, Message: "is passed over: give what kustomize makes of it with -f -"})
			continue
		}
		// Not e.Type: files of a mounted ConfigMap are symbolic links.
		if info, err := os.Stat(file); err == nil && info.IsDir() {
			continue
		}
		files = append(files, file)
	}
	if len(files) == 0 {
		l.add(&Problem{File: path, Message: "has no file that ends in .yaml, .yml or .json"})
	}
	return files
}

func (l *loading) unreadable(path string, err error) {
	why := err.Error()
	var pathErr *os.PathError
	if errors.As(err, &pathErr) {
		why = pathErr.Err.Error() // the path is in the Problem already
	}
	l.add(&Problem{File: path, Message: "cannot be read: " + why, cause: err})
}

func (l *loading) readFile(file string) { l.fetch(file, l.read) }

// fetch passes the content of a file to take, unless it has done so before.
func (l *loading) fetch(file string, take func(name string, data []byte)) {
	abs, err := filepath.Abs(file)
	if err != nil {
		abs = file
	}
	if l.known[abs] {
		return
	}
	l.known[abs] = true
	if file == Stdin {
		data, err := stdin()
		if err != nil {
			l.unreadable("<stdin>", err)
			return
		}
		take("<stdin>", data)
		return
	}
	f, err := os.Open(file)
	if err != nil {
		l.unreadable(file, err)
		return
	}
	defer f.Close() // it was only read
	data, err := readAll(f)
	if err != nil {
		l.unreadable(file, err)
		return
	}
	take(file, data)
}

// read takes in the documents of a file.
func (l *loading) read(file string, data []byte) {
	l.files = append(l.files, file)
	if len(data) > maxFileBytes {
		l.add(&Problem{File: file, Message: fmt.Sprintf("is larger than %d MiB", maxFileBytes>>20)})
		return
	}
	if line := notText(data); line > 0 {
		l.add(&Problem{File: file, Line: line, Message: "is not in UTF-8: save it in that encoding"})
		return
	}
	// Files that were joined have a byte order mark within.
	data = bytes.ReplaceAll(data, []byte("\n"+byteOrderMark), []byte("\n"))
	known := len(l.problems)
	l.documents(file, data)
	if at := unseenIndent.FindIndex(data); at != nil && len(l.problems) > known {
		line := 1 + bytes.Count(data[:at[1]], []byte("\n"))
		l.add(&Problem{File: file, Line: line, Message: "is indented with a no-break space, as text from a web page is; type spaces"})
	}
}

// unseenIndent is a line that looks indented, and is not.
var unseenIndent = regexp.MustCompile(`(?m)^[ -]*\x{a0}`)

// documents reads a file of YAML documents, or of JSON objects in a row.
func (l *loading) documents(file string, data []byte) {
	line := 0
	for _, part := range jsonObjects(data) {
		l.yamlDocuments(file, jsonAsYAML(part), line)
		line += bytes.Count(part, []byte("\n"))
	}
}

// jsonEscape matches each escape in the strings of JSON, and a pair of surrogates as one.
var jsonEscape = regexp.MustCompile(`(?i)\\ud[89ab]..\\ud[c-f]..|\\.`)

// jsonAsYAML replaces the two escapes of JSON that the parser of YAML refuses. Other texts stay as they are.
func jsonAsYAML(text []byte) []byte {
	if !json.Valid(text) {
		return text
	}
	return jsonEscape.ReplaceAllFunc(text, func(escape []byte) []byte {
		var meant string
		if len(escape) == 2 && escape[1] != '/' || json.Unmarshal(fmt.Appendf(nil, `"%s"`, escape), &meant) != nil {
			return escape
		}
		return []byte(meant)
	})
}

// jsonObjects splits a file after each of its JSON objects. A file with anything else in it stays whole.
func jsonObjects(data []byte) (parts [][]byte) {
	whole := [][]byte{data}
	if !bytes.HasPrefix(bytes.TrimLeft(data, " \t\r\n"), []byte("{")) {
		return whole
	}
	decoder, from := json.NewDecoder(bytes.NewReader(data)), int64(0)
	for {
		var object struct{}
		switch err := decoder.Decode(&object); {
		case errors.Is(err, io.EOF):
			return parts
		case err != nil:
			return whole
		}
		parts = append(parts, data[from:decoder.InputOffset()])
		from = decoder.InputOffset()
	}
}

// yamlDocuments reads the YAML documents in a part of a file that begins after the first before lines.
func (l *loading) yamlDocuments(file string, data []byte, before int) {
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	var aliased aliases
	for {
		var node yaml.Node
		err := decoder.Decode(&node)
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			p := syntaxProblem(file, string(data), err)
			p.Line += before
			l.add(p)
			return
		}
		if node.Kind != yaml.DocumentNode || len(node.Content) == 0 {
			continue
		}
		if _, wrong, why := aliased.size(&node); wrong != nil {
			l.add(&Problem{File: file, Line: wrong.Line + before, Message: why})
			return
		}
		d := &document{load: l, file: file}
		root := value{doc: d, offset: before}.of(node.Content[0])
		if !root.null() {
			l.decode(d, root)
		}
	}
}

var syntaxLine = regexp.MustCompile(`^yaml: (?:line (\d+): )?`)

// syntaxProblem moves the line out of the parser's message, and adds the cause if the parser does
// not name it. text is the parser's input.
func syntaxProblem(file, text string, err error) *Problem {
	p := &Problem{File: file, Message: "is not YAML: " + err.Error(), cause: err}
	if m := syntaxLine.FindStringSubmatch(err.Error()); m != nil {
		p.Line, _ = strconv.Atoi(m[1]) // 0 when there is none
		p.Message = "is not YAML: " + err.Error()[len(m[0]):]
	}
	if line, why := cause(text, p.Line, p.Message); why != "" {
		p.Line, p.Message = line, "is not YAML: "+why
	}
	return p
}

// afterColon matches a no-break space after a colon, where YAML needs a plain space.
var afterColon = regexp.MustCompile(`:\x{a0}`)

// bareExpression matches an expression of a workflow that YAML takes for the name of a field.
var bareExpression = regexp.MustCompile(`: \$\{.*: `)

// cause finds a reason for a syntax error that the parser does not name, on the reported line or
// beside it. Tabs are valid in many places, such as JSON, so they are blamed only if the parser
// complains of a character.
func cause(text string, near int, message string) (line int, why string) {
	character := strings.Contains(message, "start any token") || strings.Contains(message, "tab character")
	for s := range strings.Lines(text) {
		line++
		if line < near-1 || strings.TrimSpace(s) == "" {
			continue
		}
		content := strings.TrimLeft(s, " \t")
		switch indent := s[:len(s)-len(content)]; {
		case character && strings.Contains(indent, "\t"):
			return line, "the line is indented with a tab; use spaces"
		case afterColon.MatchString(s):
			return line, "the line has a no-break space, as text from a web page does; type a space in its place"
		case line == near && bareExpression.MatchString(s):
			return line, "the expression has a colon in it; put single quotes around all of ${ }"
		case character && strings.HasPrefix(content, "```"):
			return line, "the line is the fence of a code block; leave it out"
		}
		if line > near {
			break
		}
	}
	return 0, ""
}

const byteOrderMark = "\ufeff"

// notText returns the line of the first byte that is no UTF-8, 0 if there is none. UTF-16 with a
// byte order mark is accepted.
func notText(data []byte) (line int) {
	if bytes.HasPrefix(data, []byte{0xff, 0xfe}) || bytes.HasPrefix(data, []byte{0xfe, 0xff}) || utf8.Valid(data) {
		return 0
	}
	for at := 0; ; {
		r, n := utf8.DecodeRune(data[at:])
		if r == utf8.RuneError && n < 2 {
			return 1 + bytes.Count(data[:at], []byte("\n"))
		}
		at += n
	}
}

// finish runs the checks that need all objects, and returns the Set or its problems.
func (l *loading) finish() (*Set, error) {
	ix := l.set.index(TableOptions{})
	l.checkClashes()
	for _, check := range l.checks {
		check(ix)
	}
	if len(l.problems) > 0 {
		return nil, l.problems.sorted(l.files)
	}
	l.set.Files = slices.Clone(l.files)
	return l.set, nil
}
