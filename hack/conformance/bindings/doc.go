// Package bindings tests interoperability with the CloudEvents SDK for Go. The SDK's clients must be able to read our records,
// and we must deliver the events that they publish directly to a log's subject.
//
//	Event --event.ToRecord--> natsbackend --> JetStream --> SDK's client --> the same event?
//	SDK's client --> JetStream --> natsbackend --event.FromRecord--> the same Event?
package bindings
