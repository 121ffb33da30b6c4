package manifest

import (
	"crypto/x509"
	"encoding/pem"
	"math"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/sequence"
)

// reference is a decoded Ref with the source positions of its fields.
type reference struct {
	ref                        sequence.Ref
	at, apiVersion, kind, name value
}

func (r *reference) complete() bool {
	return r.ref.APIVersion != "" && r.ref.Kind != "" && r.ref.Name != ""
}

// part returns the source position of one field of the reference, such as its kind or name, for reporting a problem there.
func (r *reference) part(p part) value {
	switch p {
	case apiVersionPart:
		return r.apiVersion
	case kindPart:
		return r.kind
	case namePart:
		return r.name
	default:
		return r.at
	}
}

// reference reads a KReference. If local is set, the reference must not name a namespace.
func (d *document) reference(v value, local bool) reference {
	r := reference{at: v}
	v.object(fields{
		"apiVersion": func(v value) { r.apiVersion, r.ref.APIVersion = v, v.word("an API version") },
		"kind":       func(v value) { r.kind, r.ref.Kind = v, v.word("a kind") },
		"name": func(v value) {
			r.name, r.ref.Name = v, v.str()
			subdomainName().check(v, r.ref.Name)
		},
		"namespace": func(v value) {
			r.ref.Namespace = v.str()
			labelName().check(v, r.ref.Namespace)
			if local {
				v.problem("is not allowed: a Subscription is in the namespace of its channel")
			}
		},
		"group": func(v value) {
			v.problem("is not available: Knative refuses it unless kreference-group is on; use apiVersion")
		},
		"address": func(v value) { v.problem("is not available: there is one address for each object here") },
	})
	if r.ref.Kind == inMemoryKind && r.ref.APIVersion == sequence.MessagingVersion {
		r.ref.APIVersion, r.ref.Kind = sequence.SidestepVersion, sequence.SidestepKind
	}
	v.require("apiVersion", "kind", "name")
	return r
}

// destination reads a Destination. Its address is resolved later, once all objects are known. The YAML object may have more fields, such as
// a step's "delivery". The mixed argument supplies the decoders for those.
func (d *document) destination(v value, mixed fields) *sequence.Destination {
	dest := &sequence.Destination{}
	if d.load.places != nil {
		d.load.places[dest] = v.place()
	}
	var ref reference
	uri := v.at("uri")
	all := fields{
		"ref": func(v value) {
			ref = d.reference(v, false)
			dest.Ref = &ref.ref
			if ref.ref.Namespace == "" {
				ref.ref.Namespace = d.meta.namespace
			}
		},
		"uri":     func(v value) { uri, dest.URI = v, d.uri(v) },
		"CACerts": func(v value) { dest.CACerts = certificates(v) },
		"audience": func(v value) {
			if dest.Audience = v.str(); dest.Audience != "" && d.load.places == nil { // d.load.places is nil outside a cluster
				d.pass(v, "has no effect outside a cluster: the call gets no token")
			}
		},
	}
	for k, f := range mixed {
		all[k] = f
	}
	v.object(all)
	switch {
	case dest.Ref == nil && dest.URI == "":
		switch {
		case !v.has("uri") && !v.has("ref"):
			v.problem("needs a destination: ref, uri, or both")
		case uri.node != nil && isString(uri.node):
			uri.problem("is empty")
		}
		return dest
	case dest.Ref != nil && !ref.complete():
		return dest
	case dest.Ref == nil:
		d.useURL(uri, dest.URI)
	case dest.Ref.Kind == serviceKind:
		d.useService(ref.name, dest.Ref.Namespace, dest.Ref.Name, dest.Ref.APIVersion == servingVersion)
	case dest.Ref.Kind == sequence.BrokerKind && !d.load.set.captured:
		d.useBroker(ref.name, objectKey{sequence.BrokerKind, dest.Ref.Namespace, dest.Ref.Name})
	}
	d.load.checks = append(d.load.checks, func(ix *index) {
		_, why := ix.resolve(dest, d.meta.namespace)
		switch {
		case why == nil:
		case why.part == uriPart:
			uri.problem("%s", why.message)
		default:
			why.report(ref.part(why.part))
		}
	})
	return dest
}

// certificates checks PEM certificates.
func certificates(v value) string {
	s := v.word("certificates in PEM format")
	rest := []byte(s)
	for n := 0; ; n++ {
		var block *pem.Block
		block, rest = pem.Decode(rest)
		if block == nil {
			if n == 0 && s != "" {
				v.problem("want certificates in PEM format")
			}
			return s
		}
		if block.Type != "CERTIFICATE" {
			v.problem("want a CERTIFICATE in PEM format, got a %q", block.Type)
		} else if _, err := x509.ParseCertificate(block.Bytes); err != nil {
			v.problem("is not a certificate: %v", err)
		}
	}
}

// delivery reads a DeliverySpec.
func (d *document) delivery(v value) *sequence.Delivery {
	out := &sequence.Delivery{}
	v.object(fields{
		"deadLetterSink": func(v value) { out.DeadLetterSink = d.destination(v, nil) },
		"retry": func(v value) {
			n := int32(v.integer(0, math.MaxInt32))
			out.Retry = &n
		},
		"timeout": func(v value) {
			out.Timeout = isoDuration(v)
			// Require at least 0.1s, because Knative keeps only tenths of a second and rejects a timeout of zero.
			if out.Timeout != nil && *out.Timeout < 100*time.Millisecond {
				v.problem("want at least PT0.1S, got %q", v.text())
			}
		},
		"backoffPolicy": func(v value) {
			out.BackoffPolicy = v.oneOf(sequence.BackoffLinear, sequence.BackoffExponential)
		},
		"backoffDelay": func(v value) { out.BackoffDelay = isoDuration(v) },
		"backoffMax": func(v value) {
			if limit := isoDuration(v); limit != nil {
				if out.BackoffMax = *limit; *limit == 0 {
					v.problem("want more than no time, got %q", v.text())
				}
			}
		},
		"retryAfterMax": func(v value) { out.RetryAfterMax = isoDuration(v) },
		"format":        func(v value) { out.Format = v.oneOf(sequence.FormatJSON, sequence.FormatBinary) },
	})
	return out
}

// isoDuration reads an ISO 8601 duration. It returns nil after reporting a problem.
func isoDuration(v value) *time.Duration {
	s := v.word("an ISO 8601 duration such as PT0.5S")
	if !isString(v.node) {
		return nil
	}
	v.slip(notation.MonthWarning(s))
	d, err := sequence.ParseDuration(s)
	if err != nil {
		hint := ""
		if d, other := ParseDuration(s); other == nil && d >= 0 {
			hint = "; write " + writeISO(d) // suggest the ISO 8601 form, which is the only form that a cluster accepts
		}
		v.problem("%v%s", err, hint)
		return nil
	}
	return &d
}
