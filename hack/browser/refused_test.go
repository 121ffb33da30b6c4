package main

import (
	"os"
	"testing"
)

func TestARefusedEditIsShown(t *testing.T) {
	s, tab := visitFlows(t, flows)
	if err := os.WriteFile(s.flowsFile(), []byte("kind: ["), 0o600); err != nil {
		t.Fatal(err)
	}
	do(t, tab, says(".condition", "An edit is not in effect"), says(".condition", ".yaml"))
}
