package backend

// Record is an event as a backend stores it: CloudEvents binary mode, with
// attributes as headers and data as body.
type Record struct {
	// Key is the ordering key: an Ordered log delivers records with the same key in log order. Empty means unordered.
	Key string
	// Dedup is an optional deduplication ID. The backend may drop this record if the log stored a record with the same ID within
	// the publish retry window (10 s). This is only an optimization: nothing may depend on it.
	Dedup string
	// Header is in the order in which it was given; names may repeat and
	// keep their case. Names are RFC 9110 tokens; values hold no CR, LF or
	// NUL and neither begin nor end with white space.
	Header []Header
	// Data is opaque. nil and empty are the same.
	Data []byte
}

// Header is one name and value.
type Header struct{ Name, Value string }

// Size returns the bytes that count against Limits.MaxRecordBytes: its key, its header (with 4
// bytes for each entry's separators) and its data.
func (r *Record) Size() int {
	n := len(r.Key) + len(r.Data)
	for i := range r.Header {
		n += len(r.Header[i].Name) + len(r.Header[i].Value) + 4
	}
	return n
}
