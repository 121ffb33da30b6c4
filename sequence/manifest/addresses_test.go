package manifest_test

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func loadFolder(t *testing.T, o manifest.Loader, files map[string]string) (*manifest.Set, error) {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		write(t, filepath.Join(dir, name), text)
	}
	return o.Load([]string{dir})
}

func shopSequence(steps ...string) map[string]string {
	return map[string]string{"a.yaml": `
{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: s, namespace: shop}, spec: {steps: [` + strings.Join(steps, ",") + `]}}
---
{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {name: news, namespace: shop}}
---
{apiVersion: v1, kind: Service, metadata: {name: bank, namespace: shop}, spec: {type: ExternalName, externalName: bank.example}}
---
{apiVersion: v1, kind: Service, metadata: {name: stock, namespace: shop,
  annotations: {sidestep.dev/address: "http://127.0.0.1:1", sidestep.dev/repeatable: "false"}}}`}
}

func TestAServiceIsCalledAtItsAddress(t *testing.T) {
	t.Parallel()
	const pay = "{ref: {apiVersion: serving.knative.dev/v1, kind: Service, name: pay}, uri: /a}"
	for _, tt := range []struct{ step, given, want string }{
		{pay, "pay=http://127.0.0.1:2", "http://127.0.0.1:2/a"},
		{pay, "pay=http://127.0.0.1:2 shop/pay=http://127.0.0.1:3", "http://127.0.0.1:3/a"},
		{"ref: {apiVersion: v1, kind: Service, name: stock}", "stock=http://127.0.0.1:2", "http://127.0.0.1:2 once"},
		{"uri: 'http://stock.shop.svc.cluster.local:8080/a?b'", "", "http://127.0.0.1:1/a?b once"},
		{"uri: http://stock.shop/a", "", "http://127.0.0.1:1/a once"},
		{"uri: http://stock/a", "", "http://127.0.0.1:1/a once"},
		{"uri: http://stock.other.svc/a", "", "http://stock.other.svc/a"},
		{"uri: http://pay.other.svc/a", "pay=http://127.0.0.1:2", "http://127.0.0.1:2/a"},
		{"uri: http://pay/a", "pay=http://127.0.0.1:2", "http://127.0.0.1:2/a"},
		{"uri: http://pay.example/a", "pay=http://127.0.0.1:2", "http://pay.example/a"},
		{"uri: http://pay:81/a", "pay=http://pay:82", "http://pay:81/a"},
		{"uri: https://bank.shop.svc:8443/a", "", "https://bank.example:8443/a"},
	} {
		o := manifest.Loader{Services: map[string]string{}}
		for pair := range strings.FieldsSeq(tt.given) {
			name, address, _ := strings.Cut(pair, "=")
			o.Services[name] = address
		}
		set, err := loadFolder(t, o, shopSequence(tt.step))
		if err != nil {
			t.Fatal(err)
		}
		table, _, err := set.Table(manifest.TableOptions{UID: uid})
		if err != nil {
			t.Fatal(err)
		}
		step := table.Channels[1].Subscriptions[0]
		got := step.Subscriber.URL
		if step.Unrepeatable {
			got += " once"
		}
		if got != tt.want {
			t.Errorf("%s with %q: got %s, want %s", tt.step, tt.given, got, tt.want)
		}
	}
}

func TestKnativesBrokerIngressCanBePointedAtThisProcess(t *testing.T) {
	t.Parallel()
	set, err := loadFolder(t, manifest.Loader{Services: map[string]string{"broker-ingress": "http://127.0.0.1:8080"}},
		shopSequence("{uri: 'http://a', delivery: {deadLetterSink: {uri: 'http://broker-ingress.knative-eventing.svc.cluster.local/shop/news'}}}"))
	if err != nil {
		t.Fatal(err)
	}
	table, _, err := set.Table(manifest.TableOptions{UID: uid})
	if err != nil {
		t.Fatal(err)
	}
	if got := table.Channels[1].Subscriptions[0].DeadLetter; got.Channel != table.Channels[0].LogName() {
		t.Errorf("got %+v", got)
	}
}

func TestMissingAndWrongAddressesAreNamedInOneMessage(t *testing.T) {
	t.Parallel()
	const mail, pay = "uri: http://mail.shop.svc", "ref: {apiVersion: v1, kind: Service, name: pay}"
	for _, tt := range []struct {
		steps, name, address string
		refused              bool
		want                 string
	}{
		{mail + "," + pay + "," + pay, "stock", "http://a", true, "with: --service mail=http://127.0.0.1:PORT --service pay=http://127.0.0.1:PORT\n"},
		{mail, "stock", "http://a", false, "warning: mail.shop.svc is a name inside a cluster"},
		{"uri: http://a", "stok", "http://a", false, `no Service "stok"; did you mean stock?`},
		{pay, "pay", "localhost:1", true, `--service: pay: bad address "localhost:1"`},
		{pay, "pay", "", true, "want an address"},
		{"uri: http://a", "pay.shop", "http://a", true, "want NAME or NAMESPACE/NAME"},
	} {
		set, err := loadFolder(t, manifest.Loader{Services: map[string]string{tt.name: tt.address}}, shopSequence(tt.steps))
		refused := err != nil
		if !refused {
			err = set.Traps()
		}
		if got := fmt.Sprintln(err); refused != tt.refused || !strings.Contains(got, tt.want) || strings.Count(got, "\n") != 1 {
			t.Errorf("%+v: refused %t: %s", tt, refused, got)
		}
	}
}

func TestSubfoldersAreReadOrNamed(t *testing.T) {
	t.Parallel()
	files := map[string]string{
		"a.yaml": aChannel("a"), "package.json": `{"name": "shop"}`, "func.yaml": "specVersion: 0.36.0\nname: f",
		"billing/config/t.yaml": `{apiVersion: eventing.knative.dev/v1, kind: Trigger, spec: {subscriber: {uri: "http://a"}},
  metadata: {name: t, annotations: {kafka.eventing.knative.dev/delivery.order: ORDERED}}}`,
		"billing/settings.yaml": "port: 1", "src/main.go": "", ".git/a.yaml": "kind: [", "node_modules/a.yaml": "kind: [",
		"data/state.json": `{"kind": "embedded"}`, "data/lock": "",
	}
	for recursive, want := range map[bool][2]string{
		false: {"1 channel", "read only with -R: billing"},
		true:  {"1 broker, 1 trigger, 1 channel", "is implied, as no file declares it; a cluster must have it"},
	} {
		set, err := loadFolder(t, manifest.Loader{Recursive: recursive}, files)
		if err != nil {
			t.Fatal(err)
		}
		if set.String() != want[0] || !strings.HasSuffix(set.Notices.Error(), want[1]) {
			t.Errorf("recursive %t: %s\n%v", recursive, set, set.Notices)
		}
	}
	for _, top := range []string{"notes.txt", "broken.yaml"} {
		_, err := loadFolder(t, manifest.Loader{}, map[string]string{top: "port: 1", "billing/a.yaml": aChannel("a")})
		if got := fmt.Sprint(err); !strings.Contains(got, "-R") || !strings.HasSuffix(got, ": billing") {
			t.Errorf("beside %s: %v", top, err)
		}
	}
}

func TestATemplateIsCalledATemplate(t *testing.T) {
	t.Parallel()
	const head = "apiVersion: eventing.knative.dev/v1\nkind: Broker\nmetadata:\n  name: "
	for text, tool := range map[string]string{
		head + "{{ .Values.name }}":                        "helm",
		head + "{{ .Release.Name }}-news":                  "helm",
		head + `"{{ .Values.name }}"`:                      "helm",
		"{{- if .Values.on }}\n" + head + "a\n{{- end }}":  "helm",
		head + "${NAME}\n  namespace: $NAMESPACE":          "envsubst",
		head + "a-$NAME":                                   "envsubst",
		head + "#@ data.values.name":                       "ytt",
		head + "A\n  annotations: {a: '{{ .a }} ${HOME}'}": "",
		head + "A # was {{ .a }}":                          "",
	} {
		_, err := manifest.Parse("a.yaml", []byte(text))
		got := fmt.Sprint(err)
		if strings.Contains(got, "is a template") != (tool != "") || !strings.Contains(got, cmp.Or(tool, "not a valid name")) || strings.Contains(got, "\n") {
			t.Errorf("%s\ngot %s", text, got)
		}
	}
}

func TestAnIgnoredAnnotationForOrderIsWarnedOf(t *testing.T) {
	t.Parallel()
	for rest, want := range map[string]bool{`"1"`: true, `"10"`: false, `"1", sidestep.dev/ordering: PerKey`: false} {
		set, err := loadFolder(t, manifest.Loader{}, map[string]string{
			"t.yaml": `{apiVersion: eventing.knative.dev/v1, kind: Trigger, spec: {subscriber: {uri: "http://a"}},
  metadata: {name: t, annotations: {rabbitmq.eventing.knative.dev/parallelism: ` + rest + `}}}`,
		})
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(set.Notices.Error(), "events arrive in any order") != want {
			t.Errorf("parallelism: %s: %v", rest, set.Notices)
		}
	}
}
