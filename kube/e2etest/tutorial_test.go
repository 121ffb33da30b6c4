package e2etest

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

// commandsAndOutput matches a block of commands in the manual, and the block of output right after it, if there is one.
var commandsAndOutput = regexp.MustCompile("(?s)```sh\n(.*?)\n```(?:\n\n```\n(.*?)\n```)?")

// The test runs every command of the page, and repeats a block until it prints what the page shows. Only ko is replaced, because
// hack/cluster has no registry: hack/e2e loads the image of the sample steps.
func TestTheChannelTutorialCanBeFollowed(t *testing.T) {
	s := connect(t)
	s.ns = "films"
	s.findMesh()
	s.needsNoMesh("the tutorial's namespace is outside the mesh")
	page, err := os.ReadFile("../../docs/start/first-sequence.md")
	if err != nil {
		t.Fatal(err)
	}
	c := &shell{t: t, dir: "../.."}
	installCommand(t)
	kafka := c.kafkaOnNode()
	if c.sh("kubectl get namespace films --ignore-not-found -o name") != "" {
		t.Fatal("the namespace films exists already, and this test would delete it")
	}
	t.Cleanup(func() {
		if t.Failed() {
			s.logDiagnostics(s.ctx)
		}
		c.sh("kubectl delete namespace films --ignore-not-found --timeout=3m")
	})
	s.configure(nil) // puts the settings back, even if the test fails half way

	here := strings.NewReplacer(
		"ko resolve -f", fmt.Sprintf("sed 's|ko://.*|%s|'", envOr("STEPS_IMAGE", "registry.local/sidestep/steps:dev")),
		"kafka.example:9092", kafka,
		"/tmp/", t.TempDir()+"/",
	)
	send := here.Replace("sidestep -n films send films /tmp/film.y4m")
	// Each of these checks runs after the block that contains its key.
	checks := map[string]func(){
		"--replicas=2": func() {
			// Only the last step prints the name of a file. With --prefix, the second field of its line is the pod's name.
			c.prints(send+"\nkubectl -n films logs -l sidestep.dev/colocated -c gallery --prefix | grep -F .jpg | cut -d/ -f2 | sort -u | wc -l", `(?m)^ *2$`)
		},
		"{backend: kafka}": func() { c.prints(send, "is completed") }, // the page's own event may have come before the move
	}
	for _, block := range commandsAndOutput.FindAllStringSubmatch(string(page), -1) {
		commands, shown := here.Replace(block[1]), block[2]
		c.say(commands)
		if shown == "" {
			c.say(c.sh(commands))
		} else {
			c.say(c.prints(commands, patternOf(shown)))
		}
		for key, check := range checks {
			if strings.Contains(commands, key) {
				check()
				delete(checks, key)
			}
		}
	}
	for key := range checks {
		t.Errorf("the page has no command with %q", key)
	}
}

// patternOf returns a regular expression for consecutive lines that contain the lines shown. An ellipsis stands for any text.
func patternOf(shown string) string {
	return strings.NewReplacer("…", ".*", "\n", ".*\n.*").Replace(regexp.QuoteMeta(shown))
}

// installCommand puts the program sidestep into PATH until the test ends.
func installCommand(t *testing.T) {
	t.Helper()
	dir := t.TempDir()
	program, err := filepath.Abs(plugin(t))
	if err == nil {
		err = os.Symlink(program, filepath.Join(dir, "sidestep"))
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+string(os.PathListSeparator)+os.Getenv("PATH"))
	t.Setenv("XDG_CONFIG_HOME", t.TempDir()) // the program remembers --service-account there
}

// kafkaOnNode starts a Kafka broker that the pods of hack/cluster can reach, and returns its address. After the test, the broker
// runs until Sidestep has stopped using it, so that later tests meet no unreachable backend.
func (c *shell) kafkaOnNode() string {
	c.t.Helper()
	host := envOr("NODE_IP", "10.244.0.1")
	listener, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
	if err != nil {
		c.t.Skip("needs hack/cluster, or in NODE_IP an address of this machine that pods can reach:", err)
	}
	listener.Close()
	address := kafkabroker.StartForTest(c.t, kafkabroker.Options{Host: host}).Address
	c.t.Cleanup(func() {
		await.For(c.t, "Sidestep to stop using Kafka", func() bool {
			return !strings.Contains(c.sh(inSystem+"get configmap sidestep-state -o 'jsonpath={.data.state}'"), address)
		})
	})
	return address
}
