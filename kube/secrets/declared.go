package secrets

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/webhook"
)

// Declared returns the names of the Secrets in a workflow's definition, which is JSON.
func Declared(definition string) []string {
	var file struct{ Use struct{ Secrets []string } }
	_ = json.Unmarshal([]byte(definition), &file) // an invalid definition is reported elsewhere
	names := file.Use.Secrets
	if hook := webhook.In(definition); hook != nil && hook.Secret != "" && !slices.Contains(names, hook.Secret) {
		names = append(names, hook.Secret)
	}
	return names
}

// Remedies checks whether a workflow may read the named Secrets. It maps each name to instructions for granting access, or to "" if the
// Secret is readable. The names are untrusted input, so it skips any that the workflow's definition does not declare. It also skips Secrets
// that cannot be checked right now.
func (g *Granted) Remedies(ctx context.Context, namespace, definition string, names []string) map[string]string {
	remedies := make(map[string]string)
	for _, name := range Declared(definition) {
		if !slices.Contains(names, name) || ctx.Err() != nil {
			continue
		}
		if _, err := g.Read(ctx, namespace, name); err == nil {
			remedies[name] = ""
		} else if !errors.Is(err, flow.ErrSecretsAway) {
			remedies[name] = err.Error()
		}
	}
	return remedies
}
