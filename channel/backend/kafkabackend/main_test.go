package kafkabackend

import (
	"os"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

func TestMain(m *testing.M) { os.Exit(kafkabroker.RunTests(m)) }
