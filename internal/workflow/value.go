package workflow

import "github.com/sidestep-dev/sidestep/internal/workflow/internal/values"

// value is JSON data in gojq's representation, with its size. Tasks share values by pointer, so each is counted and saved once.
type value struct {
	data    any
	size    int  // estimated bytes as JSON; a shared part counts each time it occurs
	memory  int  // estimated bytes in memory; a shared part counts each time it occurs
	counted bool // already included in the run's total size
	decoded bool // data is as it was read, and so retains no memory but its own

	number     int // index in saved.Values
	visit      int // number of the last eachValue call that visited this value
	censusSize int // bytes that it added to the last census; a shared part counts for the first value that has it
}

// newValue wraps data in a value, or returns an error if data exceeds a limit. The argument "what" names the data in that error.
func newValue(data any, what string) (*value, error) {
	e, err := values.Check(data, what)
	if err != nil {
		return nil, err
	}
	return &value{data: data, size: e.Size(), memory: e.Memory}, nil
}

// emptyList returns a list of n nulls, to be filled in by collect.
func emptyList(n int) *value {
	return &value{data: make([]any, n), size: values.NodeSize * (1 + n), memory: values.ListBytes(n)}
}

// collect stores item at the given index of a list created by emptyList.
func (r *Run) collect(list *value, at int, item *value) error {
	r.count(list, list.size)
	r.count(item, item.size)
	id, _ := values.IdentityOf(list.data)
	r.ledger.totals.Delete(id)
	values.Items(list.data)[at], list.decoded = item.data, false
	list.size, list.memory = min(list.size+item.size-values.NodeSize, hugeTotal), min(list.memory+item.memory, hugeTotal)
	return r.checkGrowth()
}
