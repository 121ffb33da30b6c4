package adminapi

import "github.com/sidestep-dev/sidestep/internal/history"

// Why returns in words why an attempt has failed: status is the answer's HTTP status, 0 for none;
// err and answer are the Error and Answer of a Hop, or the Reason and Answer of a DeadLetter. "":
// it has not failed.
func Why(status int, err, answer string) string { return history.Reason(status, err, answer) }
