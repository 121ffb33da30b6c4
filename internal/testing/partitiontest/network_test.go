//go:build linux

package partitiontest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// routerAddress is where all machines reach the test process. Their packets to each other pass through its network namespace.
const routerAddress = "10.0.0.1"

// network gives out addresses, and serves the machines' names through /etc/hosts.
type network struct {
	mu       sync.Mutex
	hosts    *os.File
	lines    map[string]int64 // by host name
	machines int
}

// newNetwork makes the test process a router. The process must have network and mount namespaces of its own.
func newNetwork(t *testing.T) *network {
	for _, kind := range []string{"net", "mnt"} {
		own, _ := os.Readlink("/proc/self/ns/" + kind)
		if parent, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/%s", os.Getppid(), kind)); err != nil || own == parent {
			t.Fatalf("the test has no %s namespace of its own: unset %s", kind, isolatedVariable)
		}
	}
	// The reverse path filter would turn a one-way cut into a full cut.
	for name, value := range map[string]string{"ip_forward": "1", "conf/all/rp_filter": "0", "conf/default/rp_filter": "0"} {
		must(t, os.WriteFile("/proc/sys/net/ipv4/"+name, []byte(value), 0))
	}
	ip(t, exec.Command, "link set lo up\naddress add %s/32 dev lo", routerAddress)
	hosts, err := os.Create(filepath.Join(t.TempDir(), "hosts"))
	must(t, err)
	must(t, syscall.Mount(hosts.Name(), "/etc/hosts", "", syscall.MS_BIND, ""))
	n := &network{hosts: hosts, lines: map[string]int64{}}
	self, _ := os.Hostname()
	n.register(t, "localhost "+self, "127.0.0.1")
	return n
}

// register overwrites the name's line in place, so that no reader finds the file empty.
func (n *network) register(t *testing.T, name, address string) {
	if _, known := n.lines[name]; !known {
		n.lines[name] = int64(len(n.lines))
	}
	line := fmt.Appendf(nil, "%-16s%-80s\n", address, name)
	_, err := n.hosts.WriteAt(line, n.lines[name]*int64(len(line)))
	must(t, err)
}

// machine is a named host that runs one program.
type machine struct {
	t       *testing.T
	network *network
	name    string
	log     string
	program func(*machine) []string // prepares the disk, and returns the command line

	address, disk string
	holder        *exec.Cmd // keeps the network namespace alive
	process       *exec.Cmd
}

// provision gives the machine a new network namespace, a new address and an empty disk.
func (m *machine) provision() {
	n := m.network
	n.mu.Lock()
	defer n.mu.Unlock()
	n.machines++
	holder := exec.Command("sleep", "infinity")
	holder.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	must(m.t, holder.Start())
	m.holder, m.address, m.disk = holder, fmt.Sprintf("10.1.%d.%d", n.machines/250, n.machines%250+1), m.t.TempDir()
	m.t.Cleanup(func() { kill(m.process); kill(holder) })
	ip(m.t, exec.Command, "link add name veth%d up type veth peer name eth0 netns %d\nroute add %s dev veth%[1]d", n.machines, holder.Process.Pid, m.address)
	ip(m.t, m.command, "link set lo up\nlink set eth0 up\naddress add %s peer %s dev eth0\nroute add 10.0.0.0/8 via %[2]s", m.address, routerAddress)
	n.register(m.t, m.name, m.address)
}

func (m *machine) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command("nsenter", append([]string{"-n", "-t", strconv.Itoa(m.holder.Process.Pid), name}, args...)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

func (m *machine) start() {
	log, err := os.OpenFile(m.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(m.t, err)
	defer log.Close()
	words := m.program(m)
	cmd := m.command(words[0], words[1:]...)
	cmd.Stdout, cmd.Stderr = log, log
	must(m.t, cmd.Start())
	m.process = cmd
}

// write stores a file on the machine's disk, and returns its path.
func (m *machine) write(name, text string) string {
	path := filepath.Join(m.disk, name)
	must(m.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// crash kills the program, whose peers see their connections close.
func (m *machine) crash() (restart func()) {
	kill(m.process)
	return m.start
}

// vanish ends the machine without a last packet. Its address stays silent for good.
func (m *machine) vanish() (replace func()) {
	ip(m.t, m.command, "rule add blackhole")
	kill(m.process)
	return func() { m.provision(); m.start() }
}

// drop silently discards the packets that go in one direction.
func drop(from, to []*machine) (heal func()) {
	rules := func(verb string) {
		var lines strings.Builder
		for _, a := range from {
			for _, b := range to {
				fmt.Fprintf(&lines, "rule %s pref 100 from %s to %s blackhole\n", verb, a.address, b.address)
			}
		}
		ip(from[0].t, exec.Command, "%s", &lines)
	}
	rules("add")
	return func() { rules("del") }
}

// cut silently discards the packets in both directions.
func cut(a, b []*machine) (heal func()) {
	there, back := drop(a, b), drop(b, a)
	return func() { there(); back() }
}

// addresses returns the machines' names with a port.
func addresses(machines []*machine, port string) (list []string) {
	for _, m := range machines {
		list = append(list, m.name+":"+port)
	}
	return list
}

func ip(t *testing.T, command func(string, ...string) *exec.Cmd, format string, args ...any) {
	t.Helper()
	cmd := command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(fmt.Sprintf(format, args...) + "\n")
	run(t, cmd)
}

func run(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}

func kill(cmd *exec.Cmd) {
	if cmd != nil {
		_ = cmd.Process.Kill() // the process may have ended already
		_ = cmd.Wait()
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
