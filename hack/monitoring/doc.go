// Package monitoring tests config/monitoring with Prometheus's own packages. It is a separate module, because those dependencies
// are too heavy for the main one.
package monitoring
