package cli

import (
	"errors"
	"os"
	"strings"
	"testing"
)

func TestCheckNamesTheFlagsThatAProjectNeeds(t *testing.T) {
	t.Chdir(t.TempDir())
	const trigger = `{apiVersion: eventing.knative.dev/v1, kind: Trigger, metadata: {name: t},
  spec: {subscriber: {ref: {apiVersion: v1, kind: Service, name: pay}}}}`
	if err := errors.Join(os.Mkdir("billing", 0o700), os.WriteFile("billing/t.yaml", []byte(trigger), 0o600)); err != nil {
		t.Fatal(err)
	}
	for args, want := range map[string]string{
		".":                  "add -R to read its subfolders: billing",
		". -R":               "run with: --service pay=",
		". -R --service pay": "want NAME=URL",
		". --service pay=http://a --service pay=http://b": "given twice",
		". --recursive --service pay=http://a,http://b":   "can be used: 1 broker, 1 trigger, 1 service",
	} {
		if status, text := output(t, Check, strings.Fields(args)...); !strings.Contains(text, want) || (status == ExitOK) != strings.HasPrefix(want, "can") {
			t.Errorf("%s: status %d\n%s", args, status, text)
		}
	}
}
