package secrets

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/webhook"
)

// Declared returns the names of the Secrets in a workflow's definition, which is JSON.
func Declared(definition string) []string {
	var file struct{ Use struct{ Secrets []string } }
	_ = json.Unmarshal([]byte(definition), &file) // its mistakes are reported elsewhere
	names := file.Use.Secrets
	if hook := webhook.In(definition); hook != nil && hook.Secret != "" && !slices.Contains(names, hook.Secret) {
		names = append(names, hook.Secret)
	}
	return names
}

// Remedies returns by name what would grant each Secret, and "" if it is granted. It leaves out those that it cannot ask about,
// and those that the definition does not declare: the caller may be anybody.
func (g *Granted) Remedies(ctx context.Context, namespace, definition string, names []string) map[string]string {
	remedies := make(map[string]string)
	for _, name := range Declared(definition) {
		if !slices.Contains(names, name) || ctx.Err() != nil {
			continue
		}
		if _, err := g.Read(ctx, namespace, name); err == nil {
			remedies[name] = ""
		} else if !errors.Is(err, channel.ErrSecretsAway) {
			remedies[name] = err.Error()
		}
	}
	return remedies
}
