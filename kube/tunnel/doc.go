// Package tunnel uses a kubeconfig to connect to the admin servers of all dispatchers in a cluster. It works like "kubectl
// port-forward", but opens no local port.
//
//	adminapi.Client -- HTTP --> stream -- API server, pods/portforward --> the admin port in the pod
//
// Requests carry the user's token. Dispatchers ask the API server to authenticate it, and to check the user's permissions in the
// flow's namespace.
//
// Each connection has a goroutine that reads its error stream until it closes. client-go also runs goroutines for each pod, which
// exit on Fleet.Close.
package tunnel
