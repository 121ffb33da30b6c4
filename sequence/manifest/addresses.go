package manifest

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/sequence"
)

// serviceFlag is the flag that fills Loader.Services.
const serviceFlag = "--service"

// serviceUse is a place in the files that names a Service.
type serviceUse struct {
	key objectKey
	at  Problem
	// knative is set for a ref to a Knative Service.
	knative bool
	// host is set if a URL names the Service. Such a use needs no address, because the machine's DNS may know the host.
	host string
}

func (d *document) useService(at value, namespace, name string, knative bool) {
	d.load.uses = append(d.load.uses, serviceUse{key: objectKey{serviceKind, namespace, name}, at: at.place(), knative: knative})
}

func (d *document) useURL(at value, text string) {
	if u, why := parseURL(text); why == "" {
		if key, ok := serviceOfHost(u.Hostname(), d.meta.namespace); ok {
			d.load.uses = append(d.load.uses, serviceUse{key: key, at: at.place(), host: u.Hostname()})
		}
	}
}

// serviceOfHost returns the Service that a pod in the given namespace would reach as NAME, NAME.NAMESPACE or NAME.NAMESPACE.svc[.DOMAIN].
func serviceOfHost(host, from string) (_ objectKey, ok bool) {
	namespace, name := sequence.ServiceAt(host)
	if name == "" {
		name, namespace, _ = strings.Cut(strings.ToLower(host), ".")
	}
	key := objectKey{serviceKind, cmp.Or(namespace, from), name}
	_, isChannel := sequence.ChannelOfService(name)
	return key, !isChannel && name != "localhost" && label.MatchString(name) && label.MatchString(key.namespace)
}

// serviceAt returns a ref to the Service that a URL names by its cluster name, and the URL at that Service's address. It returns nil and
// nil unless the Service has an address on another host.
func (ix *index) serviceAt(text, namespace string) (*sequence.Ref, *url.URL) {
	u, why := parseURL(text)
	if why != "" {
		return nil, nil
	}
	key, ok := serviceOfHost(u.Hostname(), namespace)
	to := ix.referents[key]
	address, why := parseURL(to.address)
	if !ok || why != "" {
		return nil, nil
	}
	switch same, _ := serviceOfHost(address.Hostname(), key.namespace); {
	case same == key: // the name works on this machine, and the URL may mean another port of the Service
		return nil, nil
	case !to.external:
		u.Scheme, u.Host = address.Scheme, address.Host
	case u.Port() != "": // an ExternalName is an alias in DNS, which changes neither scheme nor port
		u.Host = net.JoinHostPort(address.Hostname(), u.Port())
	default:
		u.Host = address.Host
	}
	return &sequence.Ref{APIVersion: "v1", Kind: serviceKind, Namespace: key.namespace, Name: key.name}, u
}

// parseGiven parses an entry of Loader.Services by the rules of the address annotation.
func parseGiven(name, addresses string) (svc service, _ error) {
	for _, part := range strings.SplitN(name, "/", 2) {
		if !label.MatchString(part) {
			return svc, fmt.Errorf("%.80q is not the name of a Service: want NAME or NAMESPACE/NAME, in lower case and without a domain", name)
		}
	}
	var scratch loading
	svc.address, svc.more = checkedAddresses(value{doc: &document{load: &scratch}, node: new(yaml.Node)}, addresses)
	switch {
	case len(scratch.problems) > 0:
		return svc, errors.New(name + ": " + scratch.problems[0].Message)
	case svc.address == "":
		return svc, errors.New(name + ": want an address such as http://127.0.0.1:9301")
	}
	return svc, nil
}

// giveAddresses applies Loader.Services to the declared Services, and adds the Services that the files only refer to.
func (l *loading) giveAddresses() {
	names, given := slices.Sorted(maps.Keys(l.given)), make(map[string]service)
	for _, name := range names {
		svc, err := parseGiven(name, l.given[name])
		if svc.broken = err != nil; svc.broken {
			l.add(&Problem{File: serviceFlag, Message: err.Error()})
		}
		given[name] = svc
	}
	known := make(map[string]bool)
	give := func(key objectKey, knative bool) {
		full := key.namespace + "/" + key.name
		known[full], known[key.name] = true, true
		from, ok := given[full]
		if !ok {
			if from, ok = given[key.name]; !ok {
				return
			}
		}
		svc := l.set.services[key]
		svc.address, svc.more, svc.external, svc.broken = from.address, from.more, false, svc.broken || from.broken
		if _, declared := l.declared[key]; knative && !declared {
			svc.knative = true
			svc.annotations.OfKnativeService()
		}
		l.set.services[key] = svc
	}
	for key := range l.set.services {
		give(key, false)
	}
	namespaces := make(map[string]bool)
	for key := range l.declared {
		namespaces[key.namespace] = true
	}
	for _, use := range l.uses {
		// The flag for a Service "github" must not redirect github.com, so a short host counts only if its namespace is known.
		if _, exact := given[use.key.namespace+"/"+use.key.name]; exact || use.certain() || namespaces[use.key.namespace] {
			give(use.key, use.knative)
		}
	}
	for _, name := range names {
		if !known[name] { // only a warning, because a later edit may add the Service
			l.set.unaddressed = append(l.set.unaddressed, &Problem{
				File: serviceFlag, Message: fmt.Sprintf("warning: the files name no Service %q%s", name, didYouMean(name, maps.Keys(known))),
			})
		}
	}
}

// certain is false for a short host name, which need not be a Service's.
func (u *serviceUse) certain() bool {
	_, name := sequence.ServiceAt(u.host)
	return u.host == "" || name != ""
}

// reportMissingAddresses lists the flags for all Services without an address in one message. That is a warning if only URLs name them.
func (l *loading) reportMissingAddresses() {
	var missing []objectKey
	seen, namesakes := make(map[objectKey]bool), make(map[string]int)
	for key := range l.set.services {
		namesakes[key.name]++
	}
	var first *serviceUse
	for i := range l.uses {
		use := &l.uses[i]
		svc, declared := l.set.services[use.key]
		if svc.address != "" || svc.broken || !declared && !use.certain() || !use.key.canBeGiven() {
			continue
		}
		if first == nil || first.host != "" && use.host == "" {
			first = use
		}
		if !seen[use.key] {
			if seen[use.key], missing = true, append(missing, use.key); !declared {
				namesakes[use.key.name]++
			}
		}
	}
	if first == nil {
		return
	}
	var flags strings.Builder
	for _, key := range missing {
		name := key.name
		if namesakes[name] > 1 {
			name = key.namespace + "/" + name
		}
		fmt.Fprintf(&flags, " %s %s=http://127.0.0.1:PORT", serviceFlag, name)
	}
	p := first.at
	p.Message = fmt.Sprintf("Service %q has no address here; declare it", first.key.name)
	if len(missing) > 1 {
		p.Message = fmt.Sprintf("Service %q and %d more have no address here; declare each", first.key.name, len(missing)-1)
	}
	p.Message += " with the annotation " + addressAnnotation + ", or run with:" + flags.String()
	if first.host == "" {
		l.add(&p)
		return
	}
	p.Message = "warning: " + first.host + " is a name inside a cluster, and " + p.Message
	l.set.unaddressed = append(l.set.unaddressed, &p)
}

// canBeGiven reports whether Loader.Services could give the object an address.
func (k objectKey) canBeGiven() bool {
	return k.kind == serviceKind && label.MatchString(k.name) && label.MatchString(k.namespace)
}
