package natsserver

import (
	"testing"

	"github.com/nats-io/nats-server/v2/server"
)

func TestCheckBarriers_AcceptsOnlyTestedVersions(t *testing.T) {
	for version, tested := range map[string]bool{server.VERSION: true, server.VERSION + "0": false, server.VERSION + "-RC.1": false} {
		if err := CheckBarriers(version); (err == nil) != tested {
			t.Errorf("version %s: %v; see barrierVersions", version, err)
		}
	}
}
