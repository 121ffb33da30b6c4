package adminapi

import "github.com/sidestep-dev/sidestep/internal/history"

// Why returns a readable reason for a failed attempt, or "" if the attempt succeeded. status is the HTTP status, or 0 without a
// response. err and answer are the Error and Answer of a Hop, or the Reason and Answer of a DeadLetter.
func Why(status int, err, answer string) string { return history.Reason(status, err, answer) }
