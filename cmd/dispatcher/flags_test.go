package main

import (
	"bytes"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

const (
	goodYAML = "apiVersion: messaging.sidestep.dev/v1alpha1\nkind: SidestepChannel\nmetadata: {name: c}\n"
	badYAML  = `apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: x}
spec:
  steps:
    - uri: http://127.0.0.1:1/
      delivery: {timeout: soon}
    - ref: {apiVersion: v1, kind: Service, name: missing}
`
)

// yamlFile writes content to a temporary file and returns its path.
func yamlFile(t *testing.T, content string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "flow.yaml")
	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// A usage error must exit with status 2, explain the problem, and create nothing.
func TestMistakesOfTheCallerAreToldWithStatus2(t *testing.T) {
	t.Parallel()
	good := yamlFile(t, goodYAML)
	bad := yamlFile(t, badYAML)
	empty := t.TempDir()
	absent := filepath.Join(t.TempDir(), "absent.yaml")
	tests := []struct {
		name string
		args []string
		want []string // expected on stderr
	}{
		{"no command", nil, []string{"Usage: dispatcher COMMAND", "standalone"}},
		{"unknown command", []string{"standalon"}, []string{`unknown command "standalon"`, "Usage: dispatcher COMMAND"}},
		{"a flag without a command", []string{"-f", good}, []string{`unknown command "-f"`}},
		{"no file", []string{"standalone"}, []string{"no file", "-f"}},
		{"unknown flag", []string{"standalone", "-f", good, "--lissen", "x"}, []string{"not defined: -lissen", "did you mean --listen?"}},
		{"flag without its value", []string{"standalone", "-f"}, []string{"needs an argument: -f"}},
		{"argument that is no flag", []string{"standalone", "-f", good, "b.yaml"}, []string{`unexpected argument "b.yaml"`, "-f"}},
		{"output", []string{"standalone", "-f", good, "--output", "yaml"}, []string{`--output is "yaml"`, "text or json"}},
		{"log level", []string{"standalone", "-f", good, "--log-level", "loud"}, []string{`--log-level is "loud"`, "debug, info, warn or error"}},
		{"log format", []string{"standalone", "-f", good, "--log-format", "xml"}, []string{`--log-format is "xml"`, "text or json"}},
		{"one address for two", []string{"standalone", "-f", good, "--admin", "127.0.0.1:8080"}, []string{"--listen and --admin are both 127.0.0.1:8080"}},
		{"drain that is no duration", []string{"standalone", "-f", good, "--drain", "30"}, []string{"-drain", `"30"`}},
		{"negative drain", []string{"standalone", "-f", good, "--drain", "-1s"}, []string{"drain is -1s", "0s or more"}},
		{"empty address", []string{"standalone", "-f", good, "--listen", ""}, []string{"address to listen on is empty", "host:port"}},
		{"several mistakes", []string{"standalone", "--drain", "-1s"}, []string{"no file", "drain is -1s"}},

		{"files: each problem has its line and field", []string{"standalone", "-f", bad}, []string{
			bad + ":7: spec.steps[0].delivery.timeout: ",
			bad + ":8: spec.steps[1].ref.name: ",
		}},
		{"one bad file of two", []string{"standalone", "-f", good, "-f", bad}, []string{bad + ":7: "}},
		{"absent file", []string{"standalone", "-f", absent}, []string{absent + ": cannot be read"}},
		{"empty folder", []string{"standalone", "-f", empty}, []string{empty + ": has no file"}},
		{"check of a bad file", []string{"check", "-f", bad}, []string{bad + ":7: ", bad + ":8: "}},
		{"check of nothing", []string{"check"}, []string{"no file", "-f"}},
		{"check with a flag of another command", []string{"check", "-f", good, "--listen", "x"}, []string{"not defined: -listen"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			data := filepath.Join(t.TempDir(), "data")
			args := tt.args
			if len(args) > 0 && args[0] == "standalone" {
				args = append([]string{"standalone", "--data", data, "--slip-key", data + ".pem"}, args[1:]...)
			}
			var stdout, stderr bytes.Buffer
			if got := run(args, &stdout, &stderr); got != 2 {
				t.Errorf("got status %d, want 2", got)
			}
			for _, w := range tt.want {
				if !strings.Contains(stderr.String(), w) {
					t.Errorf("stderr does not say %q:\n%s", w, &stderr)
				}
			}
			if stdout.Len() > 0 {
				t.Errorf("stdout got %q", &stdout)
			}
			for _, made := range []string{data, data + ".pem"} {
				if _, err := os.Stat(made); !errors.Is(err, os.ErrNotExist) {
					t.Errorf("%s was made (%v)", made, err)
				}
			}
		})
	}
}

func TestHelpIsNoMistake(t *testing.T) {
	t.Parallel()
	all := []string{"-f PATH", "-listen ADDRESS", "-admin ADDRESS", "-data FOLDER", "-drain", "-slip-key FILE", "-key FILE", "-output FORMAT", "-log-level LEVEL"}
	for _, tt := range []struct {
		args, want []string
	}{
		{[]string{"--help"}, []string{"Usage: dispatcher COMMAND", "standalone"}},
		{[]string{"-h"}, []string{"Usage: dispatcher COMMAND"}},
		{[]string{"help"}, []string{"Usage: dispatcher COMMAND"}},
		{[]string{"standalone", "--help"}, all},
		{[]string{"standalone", "-h"}, all},
	} {
		t.Run(strings.Join(tt.args, " "), func(t *testing.T) {
			t.Parallel()
			var stdout, stderr bytes.Buffer
			if got := run(tt.args, &stdout, &stderr); got != 0 {
				t.Errorf("got status %d, want 0", got)
			}
			for _, w := range tt.want {
				if !strings.Contains(stderr.String(), w) {
					t.Errorf("the help does not say %q:\n%s", w, &stderr)
				}
			}
		})
	}
}

// The error must be printed last, because earlier output may scroll off the terminal.
func TestAMistakeIsNamedLast(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{
		{"standalone", "--lissen", "x"}, {"standalone", "--drain", "soon"}, {"check", "--lissen"}, {"standalon"}, {"--listen", "x"},
	} {
		var stderr bytes.Buffer
		if got := run(args, &stderr, &stderr); got != 2 {
			t.Errorf("%q: status %d", args, got)
		}
		lines := strings.Split(strings.TrimSpace(stderr.String()), "\n")
		mistake := strings.TrimLeft(args[len(args)-1], "-")
		if len(args) == 3 || args[0] == "--listen" {
			mistake = strings.TrimLeft(args[len(args)-2], "-")
		}
		if last := lines[len(lines)-1]; !strings.Contains(last, mistake) {
			t.Errorf("%q: the last line is %q", args, last)
		}
	}
}

func TestFilesAreCheckedWithoutAStart(t *testing.T) {
	t.Parallel()
	file := yamlFile(t, goodYAML+"---\napiVersion: apps/v1\nkind: Deployment\nmetadata: {name: d}\n")
	var stdout, stderr bytes.Buffer
	if got := run([]string{"check", "-f", file}, &stdout, &stderr); got != 0 {
		t.Errorf("status %d: %s", got, &stderr)
	}
	if !strings.Contains(stdout.String(), "can be used: 1 channel\n") {
		t.Errorf("stdout has %q", &stdout)
	}
	if want := file + ":6: kind: is passed over: a Deployment does nothing here\n"; stderr.String() != want {
		t.Errorf("stderr has %q, want %q", &stderr, want)
	}
}

func TestTheVersionIsSaid(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--version", "version"} {
		var stdout, stderr bytes.Buffer
		if got := run([]string{flag}, &stdout, &stderr); got != 0 || stderr.Len() > 0 {
			t.Errorf("%s: status %d, %s", flag, got, &stderr)
		}
		if s := stdout.String(); !strings.HasPrefix(s, "sidestep ") || !strings.Contains(s, runtime.Version()) {
			t.Errorf("%s: %q", flag, s)
		}
	}
}

func TestAnAddressInUseIsNamedByItsFlag(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	taken := l.Addr().String()
	for _, flag := range []string{"--listen", "--admin"} {
		args := []string{"standalone", "-f", yamlFile(t, goodYAML), "--data", t.TempDir(), "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", flag, taken}
		var stdout, stderr bytes.Buffer
		if got := run(args, &stdout, &stderr); got != 1 {
			t.Errorf("%s: status %d", flag, got)
		}
		if want := "dispatcher: " + flag + " " + taken + ": another process listens there"; !strings.Contains(stderr.String(), want) {
			t.Errorf("%s: %s", flag, &stderr)
		}
	}
}

func TestFilesComeFromTheStandardInput(t *testing.T) {
	t.Parallel()
	binary := dispatcherBinary(t)
	for yaml, want := range map[string]string{goodYAML: "can be used: ", badYAML: "<stdin>:7: spec.steps[0].delivery.timeout: "} {
		c := exec.Command(binary, "check", "-f", "-")
		c.Stdin = strings.NewReader(yaml)
		if out, _ := c.CombinedOutput(); !strings.Contains(string(out), want) {
			t.Errorf("got %s, want %s", out, want)
		}
	}
}

// A failure that is not a usage error exits with status 1.
func TestStartThatFailsIsStatus1(t *testing.T) {
	t.Parallel()
	good := yamlFile(t, goodYAML)
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	newer := t.TempDir()
	if err := os.WriteFile(filepath.Join(newer, "state.json"), []byte(`{"version": 99}`), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name string
		args []string
		want string
	}{
		{"address that is none", []string{"--listen", "nowhere", "--data", t.TempDir()}, "listen for events"},
		{"admin address that is none", []string{"--admin", "nowhere", "--data", t.TempDir()}, "listen for the admin server"},
		{"data folder that is a file", []string{"--data", file}, "data folder"},
		{"state of a newer version", []string{"--data", newer}, "version 99, this program knows 1"},
		{"slip key that is none", []string{"--slip-key", file, "--data", t.TempDir()}, "slip key " + file},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			args := append([]string{"standalone", "-f", good, "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"}, tt.args...)
			var stdout, stderr bytes.Buffer
			if got := run(args, &stdout, &stderr); got != 1 {
				t.Errorf("got status %d, want 1", got)
			}
			if !strings.Contains(stderr.String(), "dispatcher: ") || !strings.Contains(stderr.String(), tt.want) {
				t.Errorf("stderr does not say %q:\n%s", tt.want, &stderr)
			}
			if stdout.Len() > 0 {
				t.Errorf("stdout got %q", &stdout)
			}
		})
	}
}

// The real process must exit with the status that run returns.
func TestProcessEndsWithTheStatus(t *testing.T) {
	t.Parallel()
	binary := dispatcherBinary(t)
	for want, args := range [][]string{
		{"--help"},
		{"standalone", "-f", yamlFile(t, goodYAML), "--listen", "nowhere", "--data", t.TempDir()},
		{"standalone", "-f", yamlFile(t, badYAML)},
	} {
		out, err := exec.Command(binary, args...).CombinedOutput()
		var exit *exec.ExitError
		if err != nil && !errors.As(err, &exit) {
			t.Fatal(err)
		}
		got := 0
		if exit != nil {
			got = exit.ExitCode()
		}
		if got != want {
			t.Errorf("%q: got status %d, want %d\n%s", args, got, want, out)
		}
	}
}
