package adminapi

import (
	"testing"
	"time"
)

// Join must align the per-minute counts, because dispatchers are queried in turn and a new minute may begin in between.
func TestHoursOfSeveralProcessesAreAddedUp(t *testing.T) {
	t.Parallel()
	last := time.Unix(600, 0)
	one, two := Hour{Last: last}, Hour{Last: last.Add(time.Minute)}
	one.Calls[59], one.Failed[59], one.Lag[59] = 3, 1, 7
	two.Calls[58], two.Calls[59], two.Lag[58], two.Lag[59] = 5, 2, 7, -1
	for _, pair := range [][2]Hour{{one, two}, {two, one}} {
		all := pair[0]
		all.Join(&pair[1])
		if !all.Last.Equal(two.Last) || all.Calls[58] != 8 || all.Calls[59] != 2 || all.Failed[58] != 1 || all.Lag[58] != 7 || all.Calls[57] != 0 {
			t.Errorf("got %+v", all)
		}
	}
}
