package natsbackend

import (
	"fmt"
	"os"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// TestMain lets the test binary double as a child process: either a broker that tests can kill, or a group member (see hold).
func TestMain(m *testing.M) {
	if brokertest.IsBroker() {
		os.Exit(brokertest.Serve())
	}
	if url := os.Getenv(holderURL); url != "" {
		if err := hold(url); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}
