// Package backends opens the backends that config-sidestep describes. Both standalone and cluster processes use it.
//
//	manifest.Config --> Specs --> Pool --+--> NATS ---> natsbackend -----------+
//	                     |               +--> Kafka --> kafkabackend ----------+--> members of a
//	                     |               '--> embedded: opened by the caller --'    swapbackend.Backend
//	                     '--> Homes: which backend stores each namespace's logs
//
// A Spec is kept for as long as its backend stores a log, even after the configuration stops naming that backend.
package backends
