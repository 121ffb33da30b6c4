// Package clients lists the large clients with which both dispatcher and sidestep run files.
package clients
