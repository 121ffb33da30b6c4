package workflow

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

const (
	maxFiles  = 4096
	fileBytes = 768 // estimated memory per File
)

// FileStore is a run's interface to the store that holds its files. Its methods do no I/O.
type FileStore interface {
	// SignedURL returns a URL that serves f for the given duration. 0 selects the default duration.
	SignedURL(f *File, from time.Time, life time.Duration) (url string, until time.Time, _ error)
	// StoresEvents reports whether events sent to target are stored, in which case they may outlive the run.
	StoresEvents(target string) bool
}

// HasKeep reports whether a definition in JSON (Program.Text) passes any data by reference, using KeepKey.
func HasKeep(text string) bool { return strings.Contains(text, `"`+KeepKey+`":`) }

// CountKeeps counts the occurrences of KeepKey in a definition in JSON (Program.Text).
func CountKeeps(text string) int { return strings.Count(text, `"`+KeepKey+`":`) }

// KeepsInput reports whether a definition in JSON (Program.Text) takes its input by reference. It does not compile the text.
func KeepsInput(text string) bool {
	if !HasKeep(text) {
		return false
	}
	definition, _ := values.Decode([]byte(text))
	return values.Object(values.Object(values.Object(definition)["document"])["metadata"])[KeepKey] != nil
}

func (r *Run) mayHaveFiles() bool { return r.program.keeps || r.state.Files != nil }

// keep reports whether n, a KeepKey metadata entry, asks to pass data by reference. The argument "form" is the "output" or "read" field for
// the same data. Its value "raw" asks for the data itself, so keep reports a problem if both are set.
func (c *compiler) keep(n, form node) bool {
	if n.oneOf("reference") != "" && form.data == "raw" {
		form.problem("raw gives the data itself, and %s a reference to it: leave out one of them", KeepKey)
	}
	c.program.keeps = c.program.keeps || n.given
	return n.given
}

// Files returns the stored data that the run refers to. The caller must keep that data from expiring.
func (r *Run) Files() []*File { return r.state.Files }

// FilesIn returns the files of a saved run. It reads only the beginning, where Save has put them.
func FilesIn(saved io.Reader) (files []*File, _ error) {
	d := json.NewDecoder(io.LimitReader(saved, maxFiles<<12))
	for _, want := range []json.Token{json.Delim('{'), "format", float64(filesFormat), "files", json.Delim('[')} {
		if got, err := d.Token(); got != want {
			return nil, err
		}
	}
	for d.More() && len(files) < maxFiles {
		f := new(File)
		if err := d.Decode(f); err != nil {
			return nil, err
		}
		files = append(files, f)
	}
	return files, nil
}

// WantsAnswer tells the caller how to deliver the body of the named callback: inline as data, or stored as a File. If no task is waiting
// for the callback yet, both results may be true.
func (r *Run) WantsAnswer(name string) (data, file bool) {
	data, file = true, r.program.keeps
	r.state.Root.walk(func(f *frame) {
		if p := f.Promise; p != nil && p.Name == name {
			data, file = !p.Keeps, p.Keeps
		}
	})
	return data, file
}

func (r *Run) file(id string) *File {
	for _, f := range slices.Backward(r.state.Files) {
		if f.ID == id {
			return f
		}
	}
	return nil
}

// addFile registers m's data as a file of the run. The file's ID is derived from key, which must be unique in the run and the same in a
// replay.
func (r *Run) addFile(m *Message, key string) error {
	var f File
	switch {
	case m.File != nil:
		f = *m.File
	case r.FileStore != nil, len(m.Data) == 0 && m.ContentType == "": // the message has no body, so there is no file to add
		return nil
	default:
		sum := sha256.Sum256(m.Data)
		f = File{Size: int64(len(m.Data)), ContentType: m.ContentType, SHA256: hex.EncodeToString(sum[:]), Data: m.Data}
	}
	f.ID, f.ContentType = shortHash(r.state.ID+" "+key+" "+f.SHA256), cmp.Or(faults.Shorten(f.ContentType), requests.BytesType)
	if m.File = r.file(f.ID); m.File != nil {
		return nil
	}
	if m.File = &f; len(r.state.Files) == maxFiles {
		return LimitError("the run has more than %d references: let a workflow of its own take each item", maxFiles)
	}
	r.state.Files = append(r.state.Files, &f)
	return nil
}

// readMail prepares the body of a callback for the task that waits for it, either as a File of the run or as inline data.
func (r *Run) readMail(l *Mail, p *promise) error {
	switch f := l.File; {
	case p.Keeps && l.Choice == nil && l.Failure == nil:
		return r.addFile(&l.Message, l.For)
	case f != nil && f.Size > MaxData:
		return TooLarge("the answer")
	}
	l.File = nil
	return nil
}

// filesOf returns the files that data refers to, searching at most depth levels deep.
func (r *Run) filesOf(data any, depth int) requests.FileSet {
	if !r.mayHaveFiles() {
		return nil
	}
	set := requests.FileSet{}
	var visit func(data any, depth int)
	visit = func(data any, depth int) {
		if requests.IsReference(data) {
			if f := r.file(values.TextOf(values.Object(data)[requests.ReferenceField])); f != nil {
				set[f.ID] = *f
			}
		} else if depth > 0 {
			for _, member := range values.Object(data) {
				visit(member, depth-1)
			}
			for _, item := range values.Items(data) {
				visit(item, depth-1)
			}
		}
	}
	visit(data, depth)
	return set
}

// deepestReference is how deep to search a call's arguments for file references. The deepest is parameters.body.FIELD[].content.
const deepestReference = 5

// withoutFile checks whether the event's data is a file reference. If so, it sets e.File and returns the event without its data.
func withoutFile(e *Effect, event map[string]any) (_ map[string]any, err error) {
	if e.File, err = e.files.Find(event["data"]); e.File != nil {
		event = maps.Clone(event)
		delete(event, "data")
	}
	return event, err
}

// SignedURL implements the jq function signed_url. life is a duration, or nil for the default.
func (r meteredRun) SignedURL(reference, life any) any {
	f := r.file(values.TextOf(values.Object(reference)[requests.ReferenceField]))
	if f == nil {
		return errors.New("signed_url wants a reference of this run, as " + KeepKey + " gives it, and got " + values.KindOf(reference))
	}
	if err := r.meter.Charge(meter.Cost{Steps: 100 + len(r.state.Files)/8, Bytes: 2 << 10}); err != nil {
		return err
	}
	valid, err := notation.ParseDuration(values.TextOf(life))
	switch {
	case life != nil && (err != nil || valid < time.Second || valid > MaxLife):
		return errors.New(`signed_url wants a time from 1s to 366d, such as "2h" or "3d"`)
	case r.FileStore == nil:
		return "https://sidestep.invalid/claims/" + f.SHA256
	}
	r.meter.UsedNow = true
	url, until, err := r.FileStore.SignedURL(f, r.now.UTC(), valid)
	if err != nil {
		return err
	}
	if until.After(f.LinkedUntil) {
		f.LinkedUntil = until
	}
	return url
}
