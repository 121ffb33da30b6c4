package standalone

import "github.com/sidestep-dev/sidestep/sequence/manifest"

// stepName returns the configured name of the step at address, or "" if it has none.
func (p *process) stepName(address string) string {
	if names := p.names.Load(); names != nil {
		return manifest.StepName(*names, address)
	}
	return ""
}
