package cli

import (
	"bytes"
	"encoding/json"
	"os"
	"testing"
	"time"
)

func TestLogsAreJSONIfAskedFor(t *testing.T) {
	t.Parallel()
	var stderr bytes.Buffer
	c, err := Program{Stderr: &stderr}.standaloneFlags([]string{"-f", "x.yaml", "--log-format", "json", "--drain", "PT1M"})
	if err != nil {
		t.Fatal(err)
	}
	c.Logger.Info("hello", "n", 1)
	var line struct {
		Msg string
		N   int
	}
	if err := json.Unmarshal(stderr.Bytes(), &line); err != nil || line.Msg != "hello" || line.N != 1 {
		t.Errorf("%q: %v", &stderr, err)
	}
	if c.Drain != time.Minute {
		t.Errorf("drain is %v", c.Drain)
	}
}

func TestAZoneIsGivenWithAFlag(t *testing.T) {
	t.Parallel()
	c, err := Program{Stderr: os.Stderr}.standaloneFlags([]string{"-f", "x.yaml", "--zone", "west"})
	if err != nil || c.Zone != "west" {
		t.Errorf("got %q, %v", c.Zone, err)
	}
}
