package workflow

import (
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

func parseWithEnv(t *testing.T, env, task string, overrides map[string]string) (*Program, error) {
	t.Helper()
	text := header
	if env != "" {
		text = strings.Replace(header, "}", ", metadata: {sidestep.dev/env: "+env+"}}", 1)
	}
	var document yaml.Node
	if err := yaml.Unmarshal([]byte(text+"do: [a: "+task+"]"), &document); err != nil {
		t.Fatal(err)
	}
	return FromYAML(&document, overrides)
}

func TestEnvIsOverriddenAndStaysWithTheRun(t *testing.T) {
	t.Parallel()
	overrides := map[string]string{"A": "7", "B": "true"}
	for _, c := range []struct{ env, task, want string }{
		{`{A: x, C: 1}`, `{set: $env}`, `{"A":"7","C":1}`},
		{`{A: 1, B: false}`, `{set: $env}`, `{"A":7,"B":true}`},
		{`{A: null}`, `{do: [w: {wait: P1D}, s: {set: $env.A}]}`, `"7"`},
		{`{A: x}`, `{set: '{D: 2} as $env | $env.D'}`, `2`},
		{`{A: x}`, `{for: {each: env, in: '[{D: 3}]'}, do: [s: {set: $env.D}]}`, `3`},
		{``, `{for: {each: env, in: '[{D: 3}]'}, do: [s: {set: $env.D}]}`, `3`},
		{``, `{set: $env.SHOP}`, `sidestep.dev/env`},
		{`{SHOP: x}`, `{set: '"\($env.SHOPS)"'}`, `$env has no "SHOPS": add it to sidestep.dev/env in document.metadata; did you mean "SHOP"?`},
		{`{SHOP: x}`, `{set: '$env["BANK"]'}`, `$env has no "BANK"`},
		{`{C: null}`, `{set: $env.C}`, `has no value: give it one with --env C=VALUE`},
		{`{B: 1}`, `{set: $env.B}`, `is a number, and cannot be overridden by "true"`},
		{`{C: [1]}`, `{set: $env.C}`, `want a text, a number or a boolean`},
		{`{C: x}`, `{call: http, with: {method: get, endpoint: '{$env.C}/x'}}`, `$env needs an expression`},
	} {
		p, err := parseWithEnv(t, c.env, c.task, overrides)
		if err != nil {
			if len(c.want) < 10 || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s, %s: %v, want %s", c.env, c.task, err, c.want)
			}
		} else if step, _ := (&world{saves: true}).start(p, `{}`); string(step.Output) != c.want {
			t.Errorf("%s, %s: got %s, %v; want %s", c.env, c.task, step.Output, step.Fault, c.want)
		}
	}
}

func TestHostsOfEnvCountAsSpeltOut(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ endpoint, value, want string }{
		{`$env.A + "/x"`, "https://new.example/v1", "new.example:443"},
		{`"http://\($env.A)/x"`, "new.example:81", "new.example:81"},
		{`"https://" + $env.A + ".example/x"`, "eu", "eu.example:443"},
	} {
		p, err := parseWithEnv(t, `{A: 'http://old.example'}`, `{call: http, with: {method: get, endpoint: '${ `+c.endpoint+` }'}}`, map[string]string{"A": c.value})
		if err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(p.Hosts, []string{c.want}) {
			t.Errorf("%s allows %q, want %s", c.endpoint, p.Hosts, c.want)
		}
	}
}

func TestValuesOfEnvThatNoRunCanUseAreNamed(t *testing.T) {
	t.Parallel()
	const wait, call = `{wait: '${ $env.A }'}`, `{call: http, with: {method: get, endpoint: '${ $env.A + "/x" }'}}`
	for _, c := range []struct {
		task, value string
		traps       int
	}{{wait, "P1D", 0}, {wait, "1d", 0}, {wait, "a day", 1}, {call, "https://a.example", 0}, {call, "a.example", 1}, {call, "", 1}} {
		if p, err := parseWithEnv(t, `{A: null}`, c.task, map[string]string{"A": c.value}); err != nil || len(p.EnvTraps) != c.traps {
			t.Errorf("%s with %q: %+v, %v", c.task, c.value, p, err)
		}
	}
}
