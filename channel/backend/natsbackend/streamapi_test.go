package natsbackend

import (
	"sync"
	"testing"
)

func TestDeleteLog_IsNotDisturbedByOtherDeletionsInItsStream(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{}), Streams: 1})
	var logs []string
	for range 16 {
		logs = append(logs, makeLog(t, b, false, numbered("g", 3)...))
	}
	var deletions sync.WaitGroup
	for _, log := range logs {
		deletions.Go(func() {
			if err := b.DeleteLog(ctxOf(t), log); err != nil {
				t.Error(err)
			}
		})
	}
	deletions.Wait()
}
