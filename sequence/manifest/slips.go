package manifest

import (
	"maps"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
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
