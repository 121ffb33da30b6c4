package standalone

import (
	"cmp"
	"sync/atomic"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
)

// refusal says why the newest files are not in effect. The two causes end independently, because an earlier edit may be applied while the
// newest files are invalid.
type refusal struct {
	invalid atomic.Pointer[error] // the newest files cannot be parsed
	failed  atomic.Pointer[error] // the newest valid files could not be applied
}

// applied records the result of applying valid files.
func (r *refusal) applied(err error) {
	if err == nil {
		r.failed.Store(nil)
		return
	}
	r.failed.Store(&err)
}

// conditions implements replica.Life.Conditions.
func (r *refusal) conditions() (c tables.Conditions) {
	if err := cmp.Or(r.invalid.Load(), r.failed.Load()); err != nil {
		c.EditRefused = (*err).Error()
	}
	return c
}
