package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Tab completion must never run code. Bash inserts the completions' common prefix unquoted, and evaluates it on the next Tab.
func TestTabsRunNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("builds and runs the programs")
	}
	for _, shell := range []struct{ name, needs, rc string }{
		{"bash", "/usr/share/bash-completion/bash_completion", `. /usr/share/bash-completion/bash_completion
. <(sidestep completion bash)
bind "set bell-style none"
PS1="[y/N] "`},
		{"zsh", "", `autoload -U compinit && compinit -u
. <(sidestep completion zsh)
PS1="[y/N] "`},
	} {
		t.Run(shell.name, func(t *testing.T) {
			program, err := exec.LookPath(shell.name)
			if err != nil {
				t.Skipf("there is no %s", shell.name)
			}
			if _, err := os.Stat(shell.needs); shell.needs != "" && err != nil {
				t.Skipf("bash completes nothing: %v", err)
			}
			w := &session{t: t, dir: t.TempDir(), ports: make(map[string]string)}
			w.run(fmt.Sprintf(greet, "http://$(>ran).example") + "---\n" + strings.Replace(fmt.Sprintf(greet, "http://127.0.0.1:1"), "greet", "safe", 1))
			t.Setenv("PATH", filepath.Dir(w.sidestep)+":"+os.Getenv("PATH"))
			t.Setenv("ZDOTDIR", t.TempDir())
			rc := filepath.Join(os.Getenv("ZDOTDIR"), ".zshrc")
			if err := os.WriteFile(rc, []byte(shell.rc), 0o600); err != nil {
				t.Fatal(err)
			}
			args := []string{"-i"}
			if shell.name == "bash" {
				args = []string{"--noprofile", "--rcfile", rc, "-i"}
			}
			line := "sidestep --address " + w.admin + " flows default/"
			out, _ := onTerminal(t, w.dir, line+"g\t\t\t\t\x15"+line+"s\t:1/t\t-o json\nexit\n", program, args...)
			if made, _ := filepath.Glob(filepath.Join(w.dir, "*")); len(made) > 0 {
				t.Errorf("the tabs made %q:\n%s", made, out)
			}
			if !strings.Contains(out, `"destination":"http://127.0.0.1:1/translate"`) {
				t.Errorf("the tabs do not complete the names of a flow and its step:\n%s", out)
			}
		})
	}
}
