//go:build lean

package standalone

var linkedClients Clients
