package openapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/url"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// Operation is a call to an operation, with its parameters.
type Operation struct {
	ID         string
	Parameters map[string]any
	Files      requests.FileSet
	// Secrets names the parameters that read a secret. The caller adds them to the request later.
	Secrets []string
	// HasCredentials is set if the caller adds a login or a secret to the request.
	HasCredentials bool
}

// Document is a parsed OpenAPI 2.0 or 3 document. It is immutable.
type Document struct {
	root   map[string]any
	from   *url.URL
	memory int
}

// maxDocumentNodes limits the estimated number of YAML nodes in an OpenAPI document, which we check before parsing. A document of MaxData
// bytes has about half as many nodes.
const maxDocumentNodes = 700_000

// MemoryToParse returns about how many bytes Parse needs for a text.
func MemoryToParse(text []byte) int {
	if json.Valid(text) {
		return values.MemoryOf(text)
	}
	// Parsing needs memory for the YAML nodes and for the decoded data. In the worst case, every three nodes ({a: b}) become one map.
	return 2*len(text) + (values.YAMLNodeBytes+values.ObjectBytes(1)/3)*min(values.YAMLNodes(text), maxDocumentNodes)
}

// Memory returns about how many bytes the Document takes.
func (d *Document) Memory() int { return d.memory }

// Parse reads a document in JSON or YAML that was fetched from a URL. The error is an *Error.
func Parse(text []byte, from *url.URL) (*Document, error) {
	const what = "the OpenAPI document"
	y := values.YAMLReader{Remaining: values.MaxData, Anchored: map[*yaml.Node]any{}}
	data, err := values.Decode(text)
	if errors.Is(err, values.ErrTooManyValues) || err != nil && values.YAMLNodes(text) > maxDocumentNodes {
		return nil, values.TooLarge(what)
	}
	if parsed := new(yaml.Node); err != nil && yaml.Unmarshal(text, parsed) == nil {
		if data = y.Read(parsed, "", 0); y.Remaining < 0 {
			return nil, faults.LimitError("%s is larger than %d MiB, or nested more than %d deep", what, values.MaxData>>20, values.MaxDepth)
		}
	}
	whole, err := values.Check(data, what)
	if err != nil {
		return nil, err
	}
	d := &Document{root: values.Object(data), from: from, memory: cmp.Or(y.Memory, whole.Memory)}
	version := cmp.Or(values.TextOf(d.root["swagger"]), values.TextOf(d.root["openapi"]))
	switch major, _, _ := strings.Cut(version, "."); {
	case version != "" && major != "2" && major != "3":
		return nil, faults.ConfigurationError("version %.20s of OpenAPI is not supported: use 2.0, 3.0 or 3.1", version)
	case version == "" && d.root["paths"] == nil:
		return nil, faults.ConfigurationError("%s%s is not an OpenAPI document", from.Host, from.Path)
	}
	return d, nil
}

func (d *Document) isVersion2() bool { return d.root["swagger"] != nil }
