package requests

import (
	"cmp"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// A run can pass data from one call to another without reading it. Such data is a File, and expressions see only a reference:
//
//	{sidestepReference: ID, size, contentType, sha256}
//
// The ID is only looked up in the run's own list of files, so a forged or copied reference gives access to nothing.

// ReferenceField is the field of a reference that holds the ID of its File.
const ReferenceField = "sidestepReference"

// File describes data that a run passes on by reference. The description is saved with the run.
type File struct {
	ID          string `json:"id,omitempty"`
	Size        int64  `json:"size"`
	ContentType string `json:"contentType,omitempty"`
	SHA256      string `json:"sha256"`
	// Claim tells the FileStore where the data is.
	Claim string `json:"claim"`
	// Shared is set if a stored event may need the data after the run has ended.
	Shared bool `json:"shared,omitempty"`
	// LinkedUntil is when the file's last signed URL expires.
	LinkedUntil time.Time `json:"linkedUntil,omitzero"`
	// Data holds the file's content when there is no FileStore, as in a test. It is not serialized, because those runs are never saved.
	Data []byte `json:"-"`
}

// Insert is a file to be spliced into Request.Body at the byte offset At.
type Insert struct {
	At int
	File
}

func (f *File) Reference() map[string]any {
	return map[string]any{ReferenceField: f.ID, "size": int(f.Size), "contentType": f.ContentType, "sha256": f.SHA256}
}

// IsReference reports whether data is a file reference. An object with extra fields does not count as one, because replacing it
// by the file would lose those fields.
func IsReference(data any) bool {
	members := values.Object(data)
	if members[ReferenceField] == nil {
		return false
	}
	for name := range members {
		if name != ReferenceField && name != "size" && name != "contentType" && name != "sha256" {
			return false
		}
	}
	return true
}

// FileSet describes the files that some data refers to, keyed by ID. Its entries are copies, so any goroutine may read it. A nil set means
// that the workflow uses no files, so nothing in the data is treated as a file reference.
type FileSet map[string]File

func (s FileSet) IsReference(data any) bool { return s != nil && IsReference(data) }

// Find returns the file that data refers to, or nil if data is not a reference. The reference's content type overrides the file's.
func (s FileSet) Find(data any) (*File, error) {
	if !s.IsReference(data) {
		return nil, nil
	}
	f, found := s[values.TextOf(values.Object(data)[ReferenceField])]
	if !found {
		return nil, faults.ValidationError("the reference is not of this run: another run gets the data only as its whole input, or by signed_url")
	}
	f.ContentType = cmp.Or(faults.Shorten(values.TextOf(values.Object(data)["contentType"])), f.ContentType)
	if err := CheckField("content-type", f.ContentType); err != nil {
		return nil, err
	}
	return &f, nil
}

// setFile uses f as the entire request body.
func (r *Request) setFile(f *File) error {
	if given := strings.ToLower(r.Header["content-type"]); MediaTypeOf(given) == MultipartType && !strings.Contains(given, "boundary") {
		return faults.ExpressionError("the body is a reference, but for %s it must be an object with the parts, such as {file: ${ . }}", MultipartType)
	}
	r.Header["content-type"] = cmp.Or(r.Header["content-type"], f.ContentType)
	if r.Body = f.Data; f.Claim != "" {
		r.Inserts = []Insert{{File: *f}}
	}
	return nil
}
