// Package streams runs the sources that read the user's own topics and streams, and the sinks that write to them.
//
//	topic --> driver.Reader --> gate --> window --> the flow's log ... --> the sink's log --> Runtime.Write --> driver.Writer --> topic
//	               ^                       |
//	               '--- commit the stored prefix
//
// A source stores a record in its flow before it commits the record, so a crash repeats writes and loses nothing. The process that leads
// the source's own ordered log reads. That log gets only invalid records, which its step turns into dead letters.
//
// # Goroutines
//
//	Runtime.keep    one for each source and sink; it opens the client again after an error, and is the caller of Reader.Read
//	reading.tend    commits, and checks the lag, the login and the leadership
//	window.work     up to 256 for each source, while there are records to store
package streams
