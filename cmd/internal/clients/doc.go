// Package clients lists the large client libraries that the dispatcher and sidestep programs use in standalone mode.
package clients
