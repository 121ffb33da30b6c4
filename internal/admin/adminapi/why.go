package adminapi

import "github.com/sidestep-dev/sidestep/internal/history"

// Why returns a readable reason for a failed attempt, or "" for a success. Pass the HTTP status (0 if there was no response), the error
// text and the response body, as found in a Hop or a DeadLetter.
func Why(status int, err, answer string) string { return history.Reason(status, err, answer) }
