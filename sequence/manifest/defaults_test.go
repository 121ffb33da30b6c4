package manifest_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// parsed builds the table for a Sequence with the given steps, each in YAML's flow style. The dispatch argument becomes the
// "dispatch" section of config-sidestep.
func parsed(t *testing.T, dispatch, template string, steps ...string) (*flow.Table, *manifest.Set) {
	t.Helper()
	text := "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata: {dispatch: \"{" + dispatch + "}\"}\n" +
		"---\napiVersion: flows.knative.dev/v1\nkind: Sequence\nmetadata: {name: s}\nspec:\n" +
		"  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {" + template + "}}\n  steps:\n"
	for _, s := range steps {
		text += "    - " + s + "\n"
	}
	set, err := manifest.Parse("a.yaml", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	table, _, err := set.Table(manifest.TableOptions{UID: uid})
	if err != nil {
		t.Fatal(err)
	}
	return table, set
}

func TestAStepWithoutDeliveryIsTriedForLongerThanARolloutTakes(t *testing.T) {
	t.Parallel()
	table, _ := parsed(t, "", "", `{uri: "http://a"}`)
	p := table.Channels[0].Subscriptions[0].Policy
	var lasts time.Duration
	for n := range p.Retry {
		lasts += p.Pause(n+1, 0)
	}
	if lasts < 10*time.Minute || lasts > time.Hour {
		t.Errorf("%d retries last for %v", p.Retry, lasts)
	}
	if first := p.Pause(1, 0); first > time.Second {
		t.Errorf("the first pause is %v: a step that was away for a moment is kept waiting", first)
	}
}

func TestOnlyWhoSaysNothingOfAttemptsGetsThoseOfTheSettings(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		dispatch, template, delivery string
		want                         int
	}{
		{"", "", "", manifest.DefaultRetry},
		{"retry: 3", "", "", 3},
		{"retry: 0", "", "", 0},
		// The next two specs get the default retries, because on a cluster Knative does not pass them to the channel.
		{"", "", "delivery: {}", manifest.DefaultRetry},
		{"", "", "delivery: {format: json}", manifest.DefaultRetry},
		{"", "", "delivery: {timeout: PT5S}", 0},
		{"", "", `delivery: {deadLetterSink: {uri: "http://d"}}`, 0},
		{"", "", "delivery: {backoffDelay: PT1S}", 0},
		{"", "", "delivery: {retry: 0}", 0},
		{"retry: 3", "", "delivery: {retry: 5}", 5},
		{"", "delivery: {retry: 7}", "", 7},
		{"", `delivery: {deadLetterSink: {uri: "http://d"}}`, "", 0},
	} {
		table, _ := parsed(t, tt.dispatch, tt.template, `{uri: "http://a", `+tt.delivery+`}`)
		if got := table.Channels[0].Subscriptions[0].Policy.Retry; got != tt.want {
			t.Errorf("dispatch {%s}, channel {%s}, step {%s}: %d retries, want %d", tt.dispatch, tt.template, tt.delivery, got, tt.want)
		}
	}
}

func TestTheShortCircuitIsAlwaysUnlessSomebodySaysOtherwise(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		dispatch, template string
		want               flow.ShortCircuit
	}{
		{"", "", flow.Always},
		{"shortCircuit: Colocated", "", flow.Colocated},
		{"shortCircuit: Never", "", flow.Never},
		{"", "shortCircuit: Colocated", flow.Colocated},
		{"shortCircuit: Never", "shortCircuit: Always", flow.Always},
	} {
		table, _ := parsed(t, tt.dispatch, tt.template, `{uri: "http://a"}`)
		if got := table.Channels[0].ShortCircuit; got != tt.want {
			t.Errorf("dispatch {%s}, channel {%s}: %d, want %d", tt.dispatch, tt.template, got, tt.want)
		}
	}
}

func TestAFlowSaysHowLongWhatItDeliversIsKept(t *testing.T) {
	t.Parallel()
	for says, want := range map[string]time.Duration{"": 0, "retain: 24h": 24 * time.Hour, "retain: 0s": 0} {
		table, _ := parsed(t, "", says, `{uri: "http://a"}`)
		if got := table.Channels[0].Retain; got != want {
			t.Errorf("channel {%s}: %v, want %v", says, got, want)
		}
	}
}

func TestAFlowSaysHowManyPartitionsItsChannelsHave(t *testing.T) {
	t.Parallel()
	for says, want := range map[string]int{"": 0, "partitions: 12": 12} {
		table, _ := parsed(t, "", says, `{uri: "http://a"}`)
		if got := table.Channels[0].Partitions; got != want {
			t.Errorf("channel {%s}: %d, want %d", says, got, want)
		}
	}
}

func TestLimitsOfDeadLettersAreAppliedWhileItRuns(t *testing.T) {
	t.Parallel()
	set, err := manifest.Parse("a.yaml", []byte(`
apiVersion: v1
kind: ConfigMap
metadata: {name: config-sidestep}
data:
  dead-letters: "{keep: 48h, maxBytes: 128Mi}"
`))
	if err != nil {
		t.Fatal(err)
	}
	if got, want := set.Config.Tuning().DeadLetters, (flow.DeadLetterLimits{Keep: 48 * time.Hour, Bytes: 128 << 20}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if keys := set.Config.NeedRestart(&manifest.Config{ClaimCheck: set.Config.ClaimCheck}); len(keys) > 0 {
		t.Errorf("a restart is asked for: %v", keys)
	}
}

func TestTheHistoryIsSetWhileItRuns(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		text, problem string
		want          manifest.History
	}{
		{"{}", "", manifest.History{}},
		{"{maxBytes: 64Mi, sample: 0.5}", "", manifest.History{MaxBytes: 64 << 20, Sample: 0.5}},
		{"{maxBytes: 0, sample: 0}", "", manifest.History{MaxBytes: -1, Sample: -1}},
		{"{maxBytes: 100}", "at least 1Mi", manifest.History{}},
		{"{sample: 2}", "a number from 0 to 1", manifest.History{}},
	} {
		set, err := manifest.Parse("a.yaml", []byte("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata: {history: \""+tt.text+"\"}\n"))
		if tt.problem != "" {
			if err == nil || !strings.Contains(err.Error(), tt.problem) {
				t.Errorf("%s: got %v, want %q", tt.text, err, tt.problem)
			}
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		if set.Config.History != tt.want {
			t.Errorf("%s: got %+v, want %+v", tt.text, set.Config.History, tt.want)
		}
		if keys := set.Config.NeedRestart(&manifest.Config{ClaimCheck: set.Config.ClaimCheck}); len(keys) > 0 {
			t.Errorf("a restart is asked for: %v", keys)
		}
	}
}

func TestQuotasAreAppliedWhileItRuns(t *testing.T) {
	t.Parallel()
	for text, want := range map[string][2]int64{
		"{}":                         {0, 0},
		"{log: 10Gi, payloads: 1Gi}": {10 << 30, 1 << 30},
		"{log: 0}":                   {-1, 0},
	} {
		set, err := manifest.Parse("a.yaml", []byte("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata: {quotas: \""+text+"\"}\n"))
		if err != nil {
			t.Fatal(err)
		}
		tuning := set.Config.Tuning()
		if got := [2]int64{tuning.LogQuota, tuning.PayloadQuota}; got != want {
			t.Errorf("%s: got %d, want %d", text, got, want)
		}
		if keys := set.Config.NeedRestart(&manifest.Config{ClaimCheck: set.Config.ClaimCheck}); len(keys) > 0 {
			t.Errorf("a restart is asked for: %v", keys)
		}
	}
}

func TestARestartIsAskedForOnlyWhereABackendThatIsOpenIsToBeUsedInAnotherWay(t *testing.T) {
	t.Parallel()
	config := func(data string) *manifest.Config {
		t.Helper()
		set, err := manifest.ParseOnCluster("a.yaml", []byte("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata: {"+data+"}\n"))
		if err != nil {
			t.Fatal(err)
		}
		return &set.Config
	}
	const nats, kafka = `backend: nats, nats: "{url: 'nats://a'`, `backend: kafka, kafka: "{brokers: ['a:1']`
	for _, tt := range []struct{ name, was, is, want string }{
		{"to another kind of backend", "", nats + `, replicas: 3, tokenFile: /t}"`, "[]"},
		{"and back", nats + `, replicas: 3}"`, "", "[]"},
		{"from one to another that is external", nats + `}"`, kafka + `, partitions: 3}"`, "[]"},
		{"to other servers", nats + `}"`, `backend: nats, nats: "{url: 'nats://b', replicas: 3}"`, "[]"},
		{"to another domain of theirs", nats + `}"`, nats + `, domain: d, replicas: 3}"`, "[]"},
		{"the same in another order", `backend: nats, nats: "{url: 'nats://a, nats://b'}"`, `backend: nats, nats: "{url: 'nats://b,nats://a'}"`, "[]"},
		{"the same in another order, with replicas", `backend: nats, nats: "{url: 'nats://a,nats://b'}"`, `backend: nats, nats: "{url: 'nats://b,nats://a', replicas: 3}"`, "[nats]"},
		{"another Secret", nats + `, secret: a}"`, nats + `, secret: b}"`, "[]"},
		{"the same servers with more replicas", nats + `}"`, nats + `, replicas: 3}"`, "[nats]"},
		{"the same brokers with more partitions", kafka + `}"`, kafka + `, partitions: 3}"`, "[kafka]"},
		{"how the embedded one stores", "", `nats: "sync: always"`, "[nats]"},
		{"the window", "", `dispatch: "maxInFlight: 5"`, "[dispatch.maxInFlight]"},
	} {
		if got := fmt.Sprint(config(tt.is).NeedRestart(config(tt.was))); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
	}
}
