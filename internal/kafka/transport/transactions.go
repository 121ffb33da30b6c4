package transport

// Sidestep writes no transactions, but other programs may write them to its topics.

// Isolation is Kafka's isolation.level: it says how a fetch treats records that were written in transactions.
type Isolation int8

const (
	// ReadUncommitted fetches all records, without reporting which were aborted.
	ReadUncommitted Isolation = iota
	// ReadCommitted fetches only up to the first open transaction. The response still includes aborted records, with a list of aborted
	// transactions to filter them by.
	ReadCommitted
)

type abortedTransaction struct{ producer, first int64 }

// aborts tracks which batches of a fetch response belong to aborted transactions.
type aborts struct {
	ahead []abortedTransaction // aborted transactions not reached yet, sorted by first offset
	begun map[int64]bool       // IDs of producers that are inside an aborted transaction
}

// covers reports whether a batch is part of an aborted transaction, given its producer ID and last offset. Pass batches in offset order,
// including control batches, which end a transaction.
func (a *aborts) covers(producer, last int64, control bool) bool {
	for ; len(a.ahead) > 0 && a.ahead[0].first <= last; a.ahead = a.ahead[1:] {
		if a.begun == nil {
			a.begun = make(map[int64]bool)
		}
		a.begun[a.ahead[0].producer] = true
	}
	if control {
		delete(a.begun, producer)
	}
	return a.begun[producer]
}

// Batches returns a reader of the records that knows which batches were aborted.
func (f *Fetched) Batches() BatchReader {
	return BatchReader{unread: f.Records, aborts: aborts{ahead: f.aborted}}
}
