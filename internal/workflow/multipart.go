package workflow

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
)

const (
	multipartType = "multipart/form-data"
	bytesType     = "application/octet-stream"
	maxParts      = 1024
)

// upload collects the parts of a body in multipart/form-data (RFC 7578).
type upload struct {
	bound         *form
	fields, files []uploadPart
	referred      fileSet
}

type uploadPart struct {
	header  textproto.MIMEHeader
	content []byte
	file    *File // if set, replaces content
}

// partRule is an OpenAPI document's rule for a multipart part. With the zero value, the type is inferred from the data.
type partRule struct {
	contentType      string
	isFile, isObject bool
}

func (r *Request) newUpload(body any) *upload {
	return &upload{bound: newForm(body, "the body"), referred: r.files}
}

// describesPart reports whether data is a {filename, contentType, content} descriptor rather than an object to send as JSON.
func describesPart(data any) bool {
	_, hasName := object(data)["filename"]
	_, hasType := object(data)["contentType"]
	return hasName || hasType
}

// addEach adds one part per item if data is a list, and a single part otherwise.
func (u *upload) addEach(name string, data any, rule partRule) error {
	for _, item := range oneOrMany(data) {
		if err := u.add(name, item, rule); err != nil {
			return err
		}
	}
	return nil
}

var quoteEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

func (u *upload) add(name string, data any, rule partRule) error {
	if len(u.fields)+len(u.files) == maxParts {
		return LimitError("the body has more than %d parts", maxParts)
	}
	filename := ""
	if members := object(data); !rule.isObject && !u.referred.isReference(data) && (describesPart(data) || rule.isFile && members != nil) {
		for _, key := range slices.Sorted(maps.Keys(members)) {
			if key != "content" && (key != "filename" && key != "contentType" || isComposite(members[key])) {
				return expressionError("the part %.60q has %s as %.40q: a file has the texts filename, contentType and content, "+
					"and JSON with such fields is {contentType: application/json, content: ...}", name, kindOf(members[key]), key)
			}
		}
		given, _ := scalarText(members["contentType"])
		_, named := members["filename"]
		filename, _ = scalarText(members["filename"])
		data, rule.contentType, rule.isFile = members["content"], cmp.Or(given, rule.contentType), rule.isFile || named
	}
	var content []byte
	file, err := u.referred.find(data)
	if file != nil {
		if rule.isFile = true; rule.contentType == "" || strings.ContainsAny(mediaTypeOf(rule.contentType), "*,") {
			rule.contentType = file.ContentType
		}
	} else if err == nil {
		content, err = rule.encode(name, data)
	}
	if err != nil {
		return err
	}
	if strings.ContainsFunc(name+filename+rule.contentType, unicode.IsControl) {
		return expressionError("the name, filename or contentType of the part %.60q has a line break or another control character", name)
	}
	list, disposition := &u.fields, `form-data; name="`+quoteEscapes.Replace(name)+`"`
	if rule.isFile { // servers recognize a file by its filename parameter
		list, disposition = &u.files, disposition+`; filename="`+quoteEscapes.Replace(cmp.Or(filename, name))+`"`
	}
	header := textproto.MIMEHeader{"Content-Disposition": {disposition}}
	if rule.contentType != "" {
		header.Set("Content-Type", rule.contentType)
	}
	*list = append(*list, uploadPart{header, content, file})
	return u.bound.spend(len(disposition) + len(rule.contentType) + len(content))
}

// encode returns the content of a part, and fills in rule's defaults from data. A string is sent unquoted, even in a JSON part.
func (rule *partRule) encode(name string, data any) ([]byte, error) {
	text, isScalar := scalarText(data)
	switch {
	case data == nil:
		return nil, expressionError("the part %.60q has no content", name)
	case strings.ContainsAny(mediaTypeOf(rule.contentType), "*,"):
		return nil, expressionError("the part %.60q may be of the types %.100s: choose one with {filename, contentType, content}", name, rule.contentType)
	case !isScalar:
		if rule.contentType = cmp.Or(rule.contentType, "application/json"); !IsJSON(rule.contentType) {
			return nil, expressionError("the part %.60q is %s, but for %.60s it must be a text", name, kindOf(data), rule.contentType)
		}
		return encodeWhole(data, "the body")
	case rule.isFile || !utf8.ValidString(text):
		rule.contentType, rule.isFile = cmp.Or(rule.contentType, bytesType), true
	}
	return inCharset(rule.contentType, []byte(text))
}

// setUpload writes u as the request body. Files come last, because S3 and streaming servers need the fields first. The boundary
// is a hash of the parts, so no part can contain it and a repeated call sends the same bytes.
func (r *Request) setUpload(u *upload) {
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
	u := r.newUpload(members)
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if err := u.addEach(name, members[name], partRule{}); err != nil {
			return err
		}
	}
	r.setUpload(u)
	return nil
}
