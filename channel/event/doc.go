// Package event defines the in-memory form of a CloudEvent, and converts it to and from backend records and HTTP messages in
// binary or structured mode (CloudEvents v1.0.2 and v0.3).
//
//	HTTP request  --FromHTTP-->  Event  --ToRecord-->   backend.Record
//	HTTP response                  |    <--FromRecord--       (log)
//	                               |
//	                               +--AppendHTTPHeader, Data--> binary mode
//	                               +--AppendStructured--------> structured mode
//
// An event leaves as it entered: data is preserved byte for byte, and attributes keep their values. The exception is white space
// around JSON data, which structured mode cannot represent. The package has no goroutines and no state.
package event
