package budget

import (
	"fmt"
	"testing"
)

func TestUsage_LeavesRoomForTheNextNamespace(t *testing.T) {
	const limit = 16
	var u Usage
	for i, want := range []int{16, 4, 2, 1, 1, 0} {
		got := 0
		for u.Take(fmt.Sprint(i), 1, limit) {
			got++
		}
		if got != want {
			t.Errorf("namespace %d gets %d, want %d", i, got, want)
		}
		u.Add("0", limit) // push namespace "0" over the limit, which must not reduce the shares of later namespaces
	}
}
