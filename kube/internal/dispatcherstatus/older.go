package dispatcherstatus

import "errors"

// ErrOlder means that a dispatcher runs an older release, which lacks a required feature.
var ErrOlder = errors.New("is of an older release")
