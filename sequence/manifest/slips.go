package manifest

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// slip records a warning that the field v is valid but probably a mistake. It does nothing if the warning is "".
func (v value) slip(warning string) {
	if warning != "" {
		v.doc.pass(v, "%s", warning)
	}
}

// warnOfSlipsInAnnotations warns about two likely mistakes: a misspelt "sidestep.dev/" prefix, and a duration in months or years.
func (d *document) warnOfSlipsInAnnotations() {
	for _, key := range slices.Sorted(maps.Keys(d.meta.annotationAt)) {
		at := d.meta.annotationAt[key]
		if at.slip(notation.PrefixWarning(key)); strings.HasPrefix(key, annotationPrefix) {
			at.slip(notation.MonthWarning(d.meta.annotations[key]))
		}
	}
}

// warnOfLostZeros warns of each number with a leading zero in n, the given field of a workflow. Headers and queries keep their zeros.
func (d *document) warnOfLostZeros(root value, n *yaml.Node, field string) {
	if n.Kind == yaml.ScalarNode && n.Style == 0 && len(n.Value) > 1 && n.Value[0] == '0' && strings.Trim(n.Value, "0123456789") == "" {
		d.pass(d.placeIn(root, workflow.Place{Line: n.Line, Field: strings.TrimPrefix(field, ".")}), "is a number, and loses its leading zeros: put it in quotes to keep them")
	}
	for i, inner := range n.Content {
		if n.Kind != yaml.MappingNode {
			d.warnOfLostZeros(root, inner, field+"["+strconv.Itoa(i)+"]")
		} else if i%2 == 1 && !strings.HasSuffix(field, ".with.headers") && !strings.HasSuffix(field, ".with.query") {
			d.warnOfLostZeros(root, inner, field+"."+n.Content[i-1].Value)
		}
	}
}
