package brokertest

import (
	"net"
	"net/url"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
)

// programVariable can name a nats-server binary for clusters to run instead of the version in go.mod.
const programVariable = "SIDESTEP_NATS_SERVER"

// Cluster is a JetStream cluster of three brokers. Each can be killed and restarted individually.
type Cluster []*Broker

// StartCluster returns a cluster that serves JetStream. The brokers do not advertise their peers, so a client uses only the
// addresses that it was given.
func StartCluster(t testing.TB) Cluster {
	t.Helper()
	c := make(Cluster, 3)
	routes := make([]string, len(c))
	for i := range c {
		c[i] = &Broker{dir: t.TempDir(), Address: FreeAddress(t)}
		routes[i] = FreeAddress(t)
	}
	for i, b := range c {
		// Each node lists its own route address first.
		b.routes = strings.Join(append([]string{routes[i]}, append(routes[:i:i], routes[i+1:]...)...), ",")
		b.launch(t)
		t.Cleanup(b.Kill)
	}
	for _, b := range c {
		b.await(t)
	}
	return c
}

// Restart kills all brokers, and then starts them again with their stored data.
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

// URL returns a NATS URL that lists all brokers.
func (c Cluster) URL() string { return "nats://" + strings.Join(c.Addresses(), ",nats://") }

// name returns the name of a node in its cluster.
func (b *Broker) name() string {
	_, port, _ := net.SplitHostPort(b.Address)
	return "node-" + port
}

// nodeFlags returns the flags that run an external nats-server binary as this node.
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
