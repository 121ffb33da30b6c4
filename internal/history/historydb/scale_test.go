package historydb

import (
	"strconv"
	"time"

	"github.com/google/uuid"

	"github.com/sidestep-dev/sidestep/internal/history"
)

// Test runs are generated in blocks of blockRuns, each spread over blockTime. Ten million runs thus span about a week.
const (
	blockRuns = 100_000
	blockTime = 100 * time.Minute
)

// oneOfMany returns the i-th run. Most runs belong to one flow, and one in a hundred has failed. A few of the oldest runs have a
// flow, status and label that no other run has.
func oneOfMany(i int) history.Entry {
	e := order(i)
	e.Began = noon.Add(blockTime / blockRuns * time.Duration(i))
	e.Accepted, e.Ended, e.Keep = e.Began, e.Began.Add(time.Duration(i%200)*time.Millisecond), defaultKeep
	e.Labels["customer"], e.WorkflowID = strconv.Itoa(i/20), uuid.NewSHA1(uuid.Nil, []byte(e.ID)).String()
	switch {
	case i < 10:
		e.Namespace, e.Flow, e.Status, e.Ended = "quiet", "rare", history.Cancelled, e.Began.Add(time.Hour)
	case i%100 == 0:
		e.Status, e.Error = history.Faulted, &history.Error{Status: 402, Title: "Declined", Task: "charge"}
	case i%10 == 1:
		e.Flow, e.Labels["customer"] = "flow-"+strconv.Itoa(i%9), "large"
	}
	return e
}

func (f fixture) fill(runs int, entry func(int) history.Entry) {
	f.db.SetMaxBytes(1 << 40)
	var batch []history.Entry
	for i := range runs {
		if batch = append(batch, entry(i)); len(batch) == 2000 || i == runs-1 {
			f.write(batch...)
			batch = batch[:0]
		}
	}
}
