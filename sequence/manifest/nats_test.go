package manifest

import (
	"strings"
	"testing"
)

func TestWhatANATSAccountAsksFor(t *testing.T) {
	for data, want := range map[string]NATS{
		"{url: 'nats://n', domain: hub, inboxPrefix: _INBOX_team.a, streams: 8, maxBytes: 10Gi}": {
			URL: "nats://n", Domain: "hub", InboxPrefix: "_INBOX_team.a", Streams: 8, MaxBytes: 10 << 30,
		},
		"{url: 'nats://n', apiPrefix: store.API, tls: {ca: /ca.pem, first: true}}": {
			URL: "nats://n", APIPrefix: "store.API", TLS: NATSTLS{CAFile: "/ca.pem"}, TLSFirst: true,
		},
		"{url: 'nats://n', sync: null}":          {URL: "nats://n"},
		"{url: 'nats://n', tls: {first: false}}": {URL: "nats://n"},
	} {
		set, err := Parse("c", configText("  backend: nats\n  nats: |\n    "+data+"\n"))
		if err != nil {
			t.Errorf("%s: %v", data, err)
		} else if got := set.Config.NATS; got != want {
			t.Errorf("%s: got %+v, want %+v", data, got, want)
		}
	}
}

func TestNATSSettingsThatCannotBeMeantAreRefused(t *testing.T) {
	for data, want := range map[string]string{
		"{domain: a.b}":                  "without dots",
		"{domain: a, apiPrefix: b}":      "one of them at most",
		"{apiPrefix: 'a..b'}":            "words with dots between them",
		"{inboxPrefix: '_INBOX.>'}":      "words with dots between them",
		"{sync: true}":                   "want always, or a duration",
		"{sync: 5}":                      "name the unit",
		"{streams: 65}":                  "from 1 to 64",
		"{maxBytes: 1Ki}":                "at least 1048576",
		"{tls: {first: 1}}":              "true or false",
		"{inboxPrefix: ''}":              "it is empty",
		"{maxBytes: [1]}":                "number of bytes",
		"{tls: {ca: /ca, first: maybe}}": "true or false",
	} {
		if _, err := Parse("c", configText("  nats: |\n    "+data+"\n")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", data, err, want)
		}
	}
}
