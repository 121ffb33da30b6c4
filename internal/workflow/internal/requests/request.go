package requests

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// Request is an HTTP request. Its method and header are valid, and its URL is absolute.
type Request struct {
	Method string
	URL    *url.URL
	Header map[string]string // names in lower case
	Body   []byte
	// Inserts lists the files to splice into Body, in order.
	Inserts []Insert
	// Files holds the files that the body may refer to.
	Files FileSet
}

// MaxRequestHead is the maximum combined size of a request's URL and headers, in bytes.
const MaxRequestHead = 64 << 10

// New builds a request from the arguments "method", "uri", "query", "headers" and "body".
func New(arguments map[string]any, files FileSet) (*Request, error) {
	text := func(key string) string {
		s, _ := arguments[key].(string)
		return s
	}
	method, fault := MethodOf(text("method"))
	if fault != nil {
		return nil, fault
	}
	r := &Request{Method: method, Files: files}
	if r.URL, fault = ParseURL(text("uri")); fault != nil {
		return nil, fault
	}
	query, err := QueryOf(arguments["query"])
	if err != nil {
		return nil, err
	}
	AddQuery(r.URL, query)
	if r.Header, err = HeaderOf(arguments["headers"]); err != nil {
		return nil, err
	}
	if err := r.CheckHead(); err != nil {
		return nil, err
	}
	return r, r.SetBody(arguments["body"])
}

func (r *Request) CheckHead() error {
	size := len(r.URL.Path) + len(r.URL.RawQuery)
	for name, value := range r.Header {
		if err := CheckField(name, value); err != nil {
			return err
		}
		size += len(name) + len(value)
	}
	if size > MaxRequestHead {
		return faults.LimitError("the URL and the headers are longer than %d KiB", MaxRequestHead>>10)
	}
	return nil
}

func (r *Request) SetBody(data any) (err error) {
	if data == nil {
		return nil
	}
	if f, err := r.Files.Find(data); err != nil {
		return err
	} else if f != nil {
		return r.setFile(f)
	}
	contentType := cmp.Or(r.Header["content-type"], "application/json")
	r.Header["content-type"] = contentType
	switch text, isScalar := values.ScalarText(data); {
	case IsJSON(contentType):
		if r.Body, err = values.EncodeWhole(data, "the body"); err != nil {
			return err
		}
	case MediaTypeOf(contentType) == MultipartType && values.Object(data) != nil:
		return r.setMultipart(values.Object(data))
	case MediaTypeOf(contentType) == MultipartType && !strings.Contains(strings.ToLower(contentType), "boundary"):
		return faults.ExpressionError("the body is %s, but for %s it must be an object with the parts", values.KindOf(data), MultipartType)
	case isScalar:
		r.Body = []byte(text)
	case MediaTypeOf(contentType) == FormType:
		form, err := formOf(data, "body")
		if err != nil {
			return err
		}
		r.Body = []byte(form.Join("&", FormEscape(contentType, &err)))
		return err
	default:
		return faults.ExpressionError("the body is %s, but for %.60s it must be a text", values.KindOf(data), contentType)
	}
	r.Body, err = InCharset(contentType, r.Body)
	return err
}

var Methods = []string{"GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS", "QUERY"}

func MethodOf(text string) (string, *faults.Error) {
	if method := strings.ToUpper(text); slices.Contains(Methods, method) {
		return method, nil
	}
	return "", faults.ExpressionError("unknown method %.20q%s", text, faults.Hint(strings.ToUpper(text[:min(len(text), 20)]), Methods))
}

// connectionFields are the headers that control framing and routing. A workflow cannot set them.
var connectionFields = []string{"host", "content-length", "transfer-encoding", "connection", "upgrade", "te", "trailer", "expect", "proxy-authorization"}

func CheckField(name, value string) *faults.Error {
	switch {
	case name == "" || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789!#$%&'*+-.^_`|~") != "":
		return faults.ExpressionError("%.40q is not the name of a header", name)
	case slices.Contains(connectionFields, name):
		return faults.ExpressionError("the header %s cannot be set", name)
	case strings.ContainsFunc(value, func(c rune) bool { return c < ' ' && c != '\t' || c == 0x7f }):
		return faults.ExpressionError("the header %s has a line break or another control character", name)
	}
	return nil
}
