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

// maxFileBytes is the maximum size of a file, far more than a thousand Sequences need.
const maxFileBytes = 16 << 20

// Stdin is the path that stands for standard input. The input is read only once, so a later Load gets the same content.
const Stdin = "-"

// stdin is the content of the standard input.
var stdin = sync.OnceValues(func() ([]byte, error) { return readAll(os.Stdin) })

func readAll(r io.Reader) ([]byte, error) { return io.ReadAll(io.LimitReader(r, maxFileBytes+1)) }

// Load reads the given files and folders, in order. In a folder it reads the files that end in .yaml, .yml or .json (in any
// letter case), sorted by name. It skips subfolders, as kubectl does (see Loader.Recursive), and hidden files, which editors
// leave behind. A file that is named twice is read once. A folder without any such file is an error, because that usually
// means that a volume is not mounted.
//
// The error, unless nil, is of type Problems.
func Load(paths []string) (*Set, error) { return Loader{}.Load(paths) }

// Parse is like Load for a single file in memory. name is the file name to use in messages.
func Parse(name string, data []byte) (*Set, error) {
	l := newLoading()
	l.read(name, data)
	return l.finish()
}

// ParseOnCluster is like Parse, but allows config-sidestep to name Secrets in place of credential files.
func ParseOnCluster(name string, data []byte) (*Set, error) {
	l := newLoading()
	l.secrets = true
	l.read(name, data)
	return l.finish()
}

// loading is the state of one Load.
type loading struct {
	env      map[string]string // see Loader.Env
	given    map[string]string // see Loader.Services
	decode   func(*document, value)
	secrets  bool                // whether config-sidestep may name Secrets
	keep     func(*yaml.Node)    // if not nil, called with each object
	replaced map[objectKey]value // objects from local files, which override objects of the same name in a capture file
	files    []string
	known    map[string]bool   // files already read, keyed by absolute path
	texts    map[string][]byte // content of each file, until finish returns
	problems Problems
	skipped  Problems // notices about subfolders that were not read

	places map[*sequence.Destination]Problem // if not nil, collects the source position of each destination

	inMemory bool // the notice about InMemoryChannels was already added

	set      *Set
	declared map[objectKey]value // source position of each object's name
	configs  map[string]value    // source position of each ConfigMap's name
	uses     []serviceUse
	defaults []defaultBrokerUse
	checks   []func(*index) // checks that need all objects
}

func newLoading() *loading {
	return &loading{
		decode:   (*document).decode,
		known:    make(map[string]bool),
		texts:    make(map[string][]byte),
		set:      newSet(),
		declared: make(map[objectKey]value),
		configs:  make(map[string]value),
	}
}

// Limits on the problems kept in memory. YAML aliases can multiply problems, and each problem stores its full field path.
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

func (l *loading) unreadable(path string, err error) {
	why := err.Error()
	var pathErr *os.PathError
	if errors.As(err, &pathErr) {
		why = pathErr.Err.Error() // the path is in the Problem already
	}
	l.add(&Problem{File: path, Message: "cannot be read: " + why, cause: err})
}

func (l *loading) readFile(file string) { l.fetch(file, l.read) }

// fetch reads a file and passes its content to the callback, unless the file was already read.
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
	defer f.Close()
	data, err := readAll(f)
	if err != nil {
		l.unreadable(file, err)
		return
	}
	take(file, data)
}

// read decodes the documents of a file.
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
	// Remove byte order marks from the middle of the text, where concatenating files leaves them.
	data = bytes.ReplaceAll(data, []byte("\n"+byteOrderMark), []byte("\n"))
	l.texts[file] = data
	known := len(l.problems)
	l.documents(file, data)
	if at := unseenIndent.FindIndex(data); at != nil && len(l.problems) > known {
		line := 1 + bytes.Count(data[:at[1]], []byte("\n"))
		l.add(&Problem{File: file, Line: line, Message: "is indented with a no-break space, as text from a web page is; type spaces"})
	}
}

// unseenIndent matches a line that is indented with a no-break space, which YAML does not count as indentation.
var unseenIndent = regexp.MustCompile(`(?m)^[ -]*\x{a0}`)

// documents reads a file of YAML documents, or of concatenated JSON objects.
func (l *loading) documents(file string, data []byte) {
	line := 0
	for _, part := range jsonObjects(data) {
		l.yamlDocuments(file, jsonAsYAML(part), line)
		line += bytes.Count(part, []byte("\n"))
	}
}

// jsonEscape matches an escape sequence in a JSON string. A surrogate pair is a single match.
var jsonEscape = regexp.MustCompile(`(?i)\\ud[89ab]..\\ud[c-f]..|\\.`)

// jsonAsYAML unescapes \/ and surrogate pairs in JSON, which the YAML parser rejects. Text that is not JSON is unchanged.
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

// jsonObjects splits a file of concatenated JSON objects. Any other file is returned as a single part.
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

// yamlDocuments reads the YAML documents in one part of a file. "before" is the number of lines that precede that part.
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

// syntaxProblem converts a YAML parser error to a Problem. It extracts the line number, and states the likely cause if it can
// find one. text is the parser's input.
func syntaxProblem(file, text string, err error) *Problem {
	p := &Problem{File: file, Message: "is not YAML: " + err.Error(), cause: err}
	if m := syntaxLine.FindStringSubmatch(err.Error()); m != nil {
		p.Line, _ = strconv.Atoi(m[1]) // 0 if the message has no line number
		p.Message = "is not YAML: " + err.Error()[len(m[0]):]
	}
	if line, why := cause(text, p.Line, p.Message); why != "" {
		p.Line, p.Message = line, "is not YAML: "+why
	}
	return p
}

// afterColon matches a no-break space after a colon, where YAML needs a plain space.
var afterColon = regexp.MustCompile(`:\x{a0}`)

// bareExpression matches an unquoted workflow expression that contains a colon, which YAML mistakes for a key.
var bareExpression = regexp.MustCompile(`: \$\{.*: `)

// cause explains a YAML syntax error by looking for common mistakes near the reported line. It returns 0 and "" if it finds none. Many tabs
// are valid, so it blames a tab only if the parser's message is about a bad character.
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

// notText returns the line of the first invalid UTF-8 byte, or 0 if there is none. UTF-16 with a byte order mark is accepted.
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
	l.giveAddresses()
	l.implyBrokers()
	ix := l.set.index(TableOptions{})
	l.checkClashes()
	for _, check := range l.checks {
		check(ix)
	}
	if !l.secrets { // the advice for a template does not fit a ConfigMap on a cluster
		l.nameTemplates()
	}
	if !l.set.captured {
		l.reportMissingAddresses()
	}
	l.checkSources()
	l.texts, l.uses = nil, nil // the Set's workflows keep l alive
	if len(l.problems) > 0 {
		return nil, append(l.problems.sorted(l.files), l.skipped...) // a missing object may be in a skipped subfolder
	}
	l.set.Notices = append(l.set.Notices, l.skipped...)
	l.set.Files = slices.Clone(l.files)
	return l.set, nil
}
