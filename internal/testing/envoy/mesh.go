package envoy

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/freeport"
)

type object = map[string]any

// Mesh runs all proxies of a test in one Envoy process. Its methods take and return URLs without a path.
type Mesh struct {
	t                   testing.TB
	program             string
	identity            object
	listeners, clusters []object
	addresses           []string
}

// Protocol is the protocol that Istio assumes for a port.
type Protocol bool

// Istio treats a port as TCP if its Service declares that, and otherwise detects HTTP from the traffic.
const (
	HTTP Protocol = false
	TCP  Protocol = true
)

// Share is a destination of a VirtualService: an Inbound listener, and its weight.
type Share struct {
	URL    string
	Weight int
}

// Through puts an outbound and an inbound proxy in front of a server, and returns the URL to call.
func (m *Mesh) Through(p Protocol, server string) string {
	return m.Outbound(p, Share{m.Inbound(p, server), 1})
}

// Inbound adds the proxy of a server's pod. The proxy requires mutual TLS, like Istio's STRICT mode. With HTTP it also rejects
// the given path prefixes, like an AuthorizationPolicy.
func (m *Mesh) Inbound(p Protocol, server string, denied ...string) string {
	cluster := m.cluster(server, nil)
	filter := tcpProxy(cluster)
	if p == HTTP {
		filter = httpProxy(object{"cluster": cluster}, "reset-before-request", denied)
	}
	return m.listener(object{"filters": []object{filter}, "transport_socket": typed("transport_sockets.tls.v3.DownstreamTlsContext",
		object{"common_tls_context": m.identity, "require_client_certificate": true})})
}

// Outbound adds the proxy of a caller's pod. It splits requests among the given Shares by weight. With TCP, all requests go to
// the first Share.
func (m *Mesh) Outbound(p Protocol, shares ...Share) string {
	mutual := typed("transport_sockets.tls.v3.UpstreamTlsContext", object{"common_tls_context": m.identity})
	if p == TCP {
		return m.listener(object{"filters": []object{tcpProxy(m.cluster(shares[0].URL, mutual))}})
	}
	var clusters []object
	for _, s := range shares {
		clusters = append(clusters, object{"name": m.cluster(s.URL, mutual), "weight": s.Weight})
	}
	const retryOn = "connect-failure,refused-stream,unavailable,cancelled,retriable-status-codes"
	return m.listener(object{"filters": []object{httpProxy(object{"weighted_clusters": object{"clusters": clusters}}, retryOn, nil)}})
}

func tcpProxy(cluster string) object {
	return typed("filters.network.tcp_proxy.v3.TcpProxy", object{"stat_prefix": "tcp", "cluster": cluster})
}

func httpProxy(route object, retryOn string, denied []string) object {
	route["timeout"], route["retry_policy"] = "0s", object{"retry_on": retryOn, "num_retries": 2}
	var filters []object
	for _, prefix := range denied {
		filters = append(filters, typed("filters.http.rbac.v3.RBAC", object{"rules": object{"action": "DENY", "policies": object{"deny": object{
			"permissions": []object{{"url_path": object{"path": object{"prefix": prefix}}}}, "principals": []object{{"any": true}},
		}}}}))
	}
	return typed("filters.network.http_connection_manager.v3.HttpConnectionManager", object{
		"stat_prefix": "http", "stream_idle_timeout": "0s", "proxy_100_continue": true, "normalize_path": true,
		"use_remote_address": false, "server_name": "istio-envoy",
		"route_config": object{"virtual_hosts": []object{{
			"name": "all", "domains": []string{"*"}, "routes": []object{{"match": object{"prefix": "/"}, "route": route}},
		}}},
		"http_filters": append(filters, typed("filters.http.router.v3.Router", object{})),
	})
}

// typed returns the configuration of an Envoy extension.
func typed(kind string, config object) object {
	config["@type"] = "type.googleapis.com/envoy.extensions." + kind
	return object{"name": kind, "typed_config": config}
}

func (m *Mesh) listener(chain object) string {
	address, err := freeport.Address()
	if err != nil {
		m.t.Fatal(err)
	}
	m.addresses = append(m.addresses, address)
	m.listeners = append(m.listeners, object{"address": m.socket(address), "filter_chains": []object{chain}})
	return "http://" + address
}

func (m *Mesh) cluster(url string, transport object) string {
	name := fmt.Sprint("cluster-", len(m.clusters))
	endpoint := object{"endpoint": object{"address": m.socket(strings.TrimPrefix(url, "http://"))}}
	const most = uint32(math.MaxUint32)
	m.clusters = append(m.clusters, object{
		"name": name, "connect_timeout": "10s", "transport_socket": transport,
		"load_assignment": object{"cluster_name": name, "endpoints": []object{{"lb_endpoints": []object{endpoint}}}},
		"circuit_breakers": object{"thresholds": []object{{
			"max_connections": most, "max_pending_requests": most, "max_requests": most, "max_retries": most,
		}}},
	})
	return name
}

func (m *Mesh) socket(address string) object {
	a, err := netip.ParseAddrPort(address)
	if err != nil {
		m.t.Fatal(err)
	}
	return object{"socket_address": object{"address": a.Addr(), "port_value": a.Port()}}
}

// identity creates the single certificate that all proxies of a Mesh present and trust.
func identity(t testing.TB) object {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	c := &x509.Certificate{Subject: pkix.Name{CommonName: "mesh"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}
	public, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	inline := func(kind string, der []byte) object {
		return object{"inline_string": string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))}
	}
	certificate := inline("CERTIFICATE", public)
	return object{
		"tls_certificates":   []object{{"certificate_chain": certificate, "private_key": inline("PRIVATE KEY", private)}},
		"validation_context": object{"trusted_ca": certificate},
	}
}
