package workflow

import (
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/validation"
)

func (c *compiler) schema(n node) *jsonschema.Schema {
	n.only("format", "document", "resource")
	if format := n.get("format"); !strings.HasPrefix(format.text()+":", "json:") {
		format.refuse("write a JSON Schema")
	}
	if resource := n.get("resource"); resource.given {
		resource.refuse("copy the schema into schema.document")
		return nil
	}
	document := n.need("document")
	if !document.given {
		return nil
	}
	c.at = document.place("")
	s, err := c.schemas.Compile(&c.Loading, document.data)
	if err != nil {
		document.problem("%s", validation.LastCause(err))
	}
	return s
}

// validate checks v against s, which may be nil. The argument "what" is the value's name in error messages.
func (at *activation) validate(s *jsonschema.Schema, v *value, what string) error {
	if s == nil {
		return nil
	}
	if err := v.checkWhole(4*MaxData, "the "+what); err != nil { // limit the size, because comparing two list items cannot be interrupted
		return err
	}
	return validation.Check(&at.meter.Meter, s, v.data, what)
}
