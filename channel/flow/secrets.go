package flow

import (
	"context"
	"errors"
)

// Secrets looks up a secret that a namespace's workflows may use, by its lower-case name. It is called concurrently, once for each
// workflow call that needs the secret. The returned map is never modified. An error fails the workflow's call, and its text is shown to
// the workflow's callers. For a temporary failure, wrap ErrSecretsAway.
type Secrets func(ctx context.Context, namespace, name string) (map[string]string, error)

// ErrSecretsAway is wrapped by a Secrets function to report that secrets are temporarily unavailable.
var ErrSecretsAway = errors.New("secrets cannot be read for now")
