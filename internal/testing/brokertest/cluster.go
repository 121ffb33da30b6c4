package brokertest

import (
	"net"
	"net/url"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
)

// programVariable names a nats-server that clusters run in place of the one in go.mod, to try other versions.
const programVariable = "SIDESTEP_NATS_SERVER"

// Cluster is three brokers that keep records together. Each can be killed and
// started again alone.
type Cluster []*Broker

// StartCluster returns a cluster that serves JetStream. Its brokers do not tell
// clients of each other, so that a client stays with the addresses it was given.
func StartCluster(t testing.TB) Cluster {
	t.Helper()
	c := make(Cluster, 3)
	routes := make([]string, len(c))
	for i := range c {
		c[i] = &Broker{dir: t.TempDir(), Address: FreeAddress(t)}
		routes[i] = FreeAddress(t)
	}
	for i, b := range c {
		// Its own is the first.
		b.routes = strings.Join(append([]string{routes[i]}, append(routes[:i:i], routes[i+1:]...)...), ",")
		b.launch(t)
		t.Cleanup(b.Kill)
	}
	for _, b := range c {
		b.await(t)
	}
	return c
}

// Restart kills all at once and starts them again on their stored data.
func (c Cluster) Restart(t testing.TB) {
	t.Helper()
	for _, b := range c {
		b.Kill()
	}
	for _, b := range c {
		b.launch(t)
	}
	for _, b := range c {
		b.await(t)
	}
}

// Addresses returns the addresses of all brokers, in order.
func (c Cluster) Addresses() []string {
	a := make([]string, len(c))
	for i, b := range c {
		a[i] = b.Address
	}
	return a
}

// URL names all brokers.
func (c Cluster) URL() string { return "nats://" + strings.Join(c.Addresses(), ",nats://") }

// name returns the name of a node in its cluster.
func (b *Broker) name() string {
	_, port, _ := net.SplitHostPort(b.Address)
	return "node-" + port
}

// nodeFlags returns the flags with which the program nats-server is this node.
func (b *Broker) nodeFlags(port string) []string {
	routes := strings.Split(b.routes, ",")
	return []string{
		"-a", "127.0.0.1", "-p", port, "-js", "-sd", b.dir, "-l", b.dir + ".log", "-n", b.name(), "--no_advertise",
		"--cluster_name", "test", "--cluster", "nats://" + routes[0], "--routes", "nats://" + strings.Join(routes[1:], ",nats://"),
	}
}

func joinCluster(o *server.Options, routes []string) error {
	host, port, err := net.SplitHostPort(routes[0])
	if err != nil {
		return err
	}
	o.ServerName = "node-" + strconv.Itoa(o.Port)
	o.Cluster.Name, o.Cluster.Host, o.Cluster.NoAdvertise = "test", host, true
	if o.Cluster.Port, err = strconv.Atoi(port); err != nil {
		return err
	}
	for _, r := range routes[1:] {
		o.Routes = append(o.Routes, &url.URL{Scheme: "nats", Host: r})
	}
	return nil
}
