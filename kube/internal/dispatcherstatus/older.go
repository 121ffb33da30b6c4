package dispatcherstatus

import "errors"

// ErrOlder says that the answer of a dispatcher lacks something that this release has.
var ErrOlder = errors.New("is of an older release")
