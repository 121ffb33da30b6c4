package serve

import "context"

// grants implements dispatcherstatus.Handler.Grants. It checks whether the channel's workflow may read the named Secrets.
func (p *process) grants(ctx context.Context, channel string, names []string) map[string]string {
	c := p.watcher.Channel(channel)
	if c == nil || c.Spec.Workflow == nil {
		return nil
	}
	return p.granted.Remedies(ctx, c.Namespace, c.Spec.Workflow.Definition, names)
}
