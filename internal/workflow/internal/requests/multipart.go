package requests

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"mime/multipart"
	"net/textproto"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

const (
	MultipartType = "multipart/form-data"
	BytesType     = "application/octet-stream"
	MaxParts      = 1024
)

// Upload collects the parts of a body in multipart/form-data (RFC 7578).
type Upload struct {
	bound         *Form
	fields, files []uploadPart
	referred      FileSet
}

type uploadPart struct {
	header  textproto.MIMEHeader
	content []byte
	file    *File // if set, replaces content
}

// PartRule is an OpenAPI document's rule for a multipart part. With the zero value, the type is inferred from the data.
type PartRule struct {
	ContentType      string
	IsFile, IsObject bool
}

func (r *Request) NewUpload(body any) *Upload {
	return &Upload{bound: NewForm(body, "the body"), referred: r.Files}
}

// DescribesPart reports whether data is a {filename, ContentType, content} descriptor rather than an object to send as JSON.
func DescribesPart(data any) bool {
	_, hasName := values.Object(data)["filename"]
	_, hasType := values.Object(data)["contentType"]
	return hasName || hasType
}

// AddEach adds one part per item if data is a list, and a single part otherwise.
func (u *Upload) AddEach(name string, data any, rule PartRule) error {
	for _, item := range OneOrMany(data) {
		if err := u.Add(name, item, rule); err != nil {
			return err
		}
	}
	return nil
}

var quoteEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

func (u *Upload) Add(name string, data any, rule PartRule) error {
	if len(u.fields)+len(u.files) == MaxParts {
		return faults.LimitError("the body has more than %d parts", MaxParts)
	}
	filename := ""
	if members := values.Object(data); !rule.IsObject && !u.referred.IsReference(data) && (DescribesPart(data) || rule.IsFile && members != nil) {
		for _, key := range slices.Sorted(maps.Keys(members)) {
			if key != "content" && (key != "filename" && key != "contentType" || IsComposite(members[key])) {
				return faults.ExpressionError("the part %.60q has %s as %.40q: a file has the texts filename, contentType and content, "+
					"and JSON with such fields is {contentType: application/json, content: ...}", name, values.KindOf(members[key]), key)
			}
		}
		given, _ := values.ScalarText(members["contentType"])
		_, named := members["filename"]
		filename, _ = values.ScalarText(members["filename"])
		data, rule.ContentType, rule.IsFile = members["content"], cmp.Or(given, rule.ContentType), rule.IsFile || named
	}
	var content []byte
	file, err := u.referred.Find(data)
	if file != nil {
		if rule.IsFile = true; rule.ContentType == "" || strings.ContainsAny(MediaTypeOf(rule.ContentType), "*,") {
			rule.ContentType = file.ContentType
		}
	} else if err == nil {
		content, err = rule.encode(name, data)
	}
	if err != nil {
		return err
	}
	if strings.ContainsFunc(name+filename+rule.ContentType, unicode.IsControl) {
		return faults.ExpressionError("the name, filename or contentType of the part %.60q has a line break or another control character", name)
	}
	list, disposition := &u.fields, `form-data; name="`+quoteEscapes.Replace(name)+`"`
	if rule.IsFile { // servers recognize a file by its filename parameter
		list, disposition = &u.files, disposition+`; filename="`+quoteEscapes.Replace(cmp.Or(filename, name))+`"`
	}
	header := textproto.MIMEHeader{"Content-Disposition": {disposition}}
	if rule.ContentType != "" {
		header.Set("Content-Type", rule.ContentType)
	}
	*list = append(*list, uploadPart{header, content, file})
	return u.bound.spend(len(disposition) + len(rule.ContentType) + len(content))
}

// encode returns the content of a part, and fills in rule's defaults from data. A string is sent unquoted, even in a JSON part.
func (rule *PartRule) encode(name string, data any) ([]byte, error) {
	text, isScalar := values.ScalarText(data)
	switch {
	case data == nil:
		return nil, faults.ExpressionError("the part %.60q has no content", name)
	case strings.ContainsAny(MediaTypeOf(rule.ContentType), "*,"):
		return nil, faults.ExpressionError("the part %.60q may be of the types %.100s: choose one with {filename, contentType, content}", name, rule.ContentType)
	case !isScalar:
		if rule.ContentType = cmp.Or(rule.ContentType, "application/json"); !IsJSON(rule.ContentType) {
			return nil, faults.ExpressionError("the part %.60q is %s, but for %.60s it must be a text", name, values.KindOf(data), rule.ContentType)
		}
		return values.EncodeWhole(data, "the body")
	case rule.IsFile || !utf8.ValidString(text):
		rule.ContentType, rule.IsFile = cmp.Or(rule.ContentType, BytesType), true
	}
	return InCharset(rule.ContentType, []byte(text))
}

// SetUpload writes u as the request body. Files come last, because S3 and streaming servers need the fields first. The boundary
// is a hash of the parts, so no part can contain it and a repeated call sends the same bytes.
func (r *Request) SetUpload(u *Upload) {
	parts, hash := slices.Concat(u.fields, u.files), sha256.New()
	for _, p := range parts {
		if hash.Write(p.content); p.file != nil {
			hash.Write([]byte(p.file.SHA256))
		}
	}
	var body bytes.Buffer // writes to a Buffer cannot fail, so errors are ignored below
	w := multipart.NewWriter(&body)
	_ = w.SetBoundary(hex.EncodeToString(hash.Sum(nil)[:16]))
	for _, p := range parts {
		to, _ := w.CreatePart(p.header)
		switch {
		case p.file == nil:
			_, _ = to.Write(p.content)
		case p.file.Claim == "":
			_, _ = to.Write(p.file.Data)
		default:
			r.Inserts = append(r.Inserts, Insert{body.Len(), *p.file})
		}
	}
	_ = w.Close()
	r.Header["content-type"], r.Body = w.FormDataContentType(), body.Bytes()
}

func (r *Request) setMultipart(members map[string]any) error {
	u := r.NewUpload(members)
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if err := u.AddEach(name, members[name], PartRule{}); err != nil {
			return err
		}
	}
	r.SetUpload(u)
	return nil
}
