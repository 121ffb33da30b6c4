package main

import (
	"crypto/tls"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMakeCertificatePublishesNoKey(t *testing.T) {
	t.Parallel()
	key, published := filepath.Join(t.TempDir(), "key.pem"), filepath.Join(t.TempDir(), "termination-log")
	var said strings.Builder
	if status := run(t.Context(), []string{"make-certificate", "--ip=fd00::7", "--tls-key=" + key, "--publish=" + published}, io.Discard, &said); status != exitOK {
		t.Fatalf("status %d: %s", status, &said)
	}
	pair, err := tls.LoadX509KeyPair(published, key)
	if err != nil {
		t.Fatal(err)
	}
	if err := pair.Leaf.VerifyHostname("fd00::7"); err != nil {
		t.Error(err)
	}
	// The published text must have no private key, and be small: a pod's containers share 12 KiB for termination messages.
	if text, err := os.ReadFile(published); err != nil || strings.Contains(string(text), "PRIVATE") || len(text) > 12<<10/20 {
		t.Errorf("published %d bytes: %s, %v", len(text), text, err)
	}
}

func TestMistakesAboutCertificatesAreNamed(t *testing.T) {
	t.Parallel()
	key := filepath.Join(t.TempDir(), "key.pem")
	for want, args := range map[string][]string{
		"want the pod's IP address": {"make-certificate", "--ip=$(POD_IP)", "--tls-key=" + key},
		"--tls-key is missing":      {"make-certificate", "--ip=127.0.0.1"},
		"--tls-key: open":           {"--listen=127.0.0.1:0", "--allow=9101", "--trust-keys=none", "--await-keys", "--tls-key=" + key},
	} {
		var said strings.Builder
		if status := run(t.Context(), args, io.Discard, &said); status != exitUsage || !strings.Contains(said.String(), want) {
			t.Errorf("%q: status %d: %s; want %q", args, status, &said, want)
		}
	}
}
