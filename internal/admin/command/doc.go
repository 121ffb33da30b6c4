// Package command implements the sidestep subcommands that inspect and operate flows.
//
//	arguments --> subcommand --> Fleet (one dispatcher, or all in a cluster) --> adminapi.Client
//	                                                                                 |
//	              output as text or JSON <--- the dispatchers' answers, merged <-----'
//
// The caller of Run supplies the code that connects to a cluster, so that Kubernetes is linked only into programs that need it.
//
// Goroutines: the function "each" starts one per dispatcher and waits for them. A prompt reads the user's answer in a goroutine
// that may live until the process exits.
package command
