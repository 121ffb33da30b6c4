// Package apiclient sends JSON requests to a Kubernetes API server. The sidestep command uses it instead of client-go's typed clients,
// which would make the program much larger.
package apiclient
