package workflow

import (
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
)

func TestTheTrapsOfCatchesAreNamed(t *testing.T) {
	t.Parallel()
	const (
		call    = "call: http, with: {method: post, endpoint: 'http://a/'}"
		retried = "metadata: {sidestep.dev/retry: {retry: 5}}, "
		noJQ    = `exceptWhen: '$error.type | endswith("/expression")'`
		pays    = retried + call + ", output: {as: '$input + {payment: .id}'}"
	)
	try := func(task, catch string) string { return "try: [b: {" + task + "}], catch: {" + catch + "}" }
	refund := func(task string) string { return try(pays, noJQ+", do: [c: {"+task+"}]") }
	for _, c := range [][2]string{
		{try(call, ""), "metadata: {sidestep.dev/retry: {retry: 5}}"},
		{try(call, "when: $error.status >= 500"), "503"},
		{try(call, "when: $error.status == 402"), ""},
		{try(call, "when: 'last(range(1e9))'"), ""},
		{try(call, "errors: {with: {status: 402}}"), ""},
		{try(call, "retry: {delay: PT1S}"), ""},
		{try(try(call, "retry: {delay: PT1S}"), ""), ""},
		{try("call: f", noJQ), "503"},
		{retried + try(call, ""), ""},
		{try("metadata: {sidestep.dev/repeatable: 'false'}, "+call, ""), ""},
		{try("do: [charge: {metadata: {sidestep.dev/repeatable: 'false'}, "+call+"}, ship: {"+call+"}]", ""), "503 of the task ship"},
		{try("metadata: {sidestep.dev/repeatable: 'false'}, "+call, "retry: {delay: 1d}"), "task b again"},
		{"metadata: {sidestep.dev/repeatable: 'false'}, " + try(call, "retry: {when: $error.status == 408}"), "task b again"},
		{try("metadata: {sidestep.dev/repeatable: 'false'}, "+call, "retry: {when: $error.status == 429}"), ""},
		{try(pays, ""), noJQ},
		{try(pays, "errors: {with: {status: 400}}"), noJQ},
		{try(pays, "errors: {with: {type: '"+faults.StandardTypes+"expression'}}"), ""},
		{try(pays, noJQ), ""},
		{refund("if: .payment, " + call), "export: {as: '$context + {payment}'} and read $context.payment"},
		{refund("call: http, with: {method: post, endpoint: 'http://a/{payment}'}"), "reads .payment"},
		{refund("do: [d: {wait: PT1S}, e: {" + post("/", "{payment}") + "}]"), "reads .payment"},
		{refund("set: '[$context.payment, (.old | .payment), map(.payment), .id]'"), ""},
		{"do: [z: {set: {payment: 1}}, y: {" + refund("set: .payment") + "}]", ""},
		{try(call, "as: e, when: .status == 402"), "write $e.status, or $input.status"},
		{try(call, "retry: {when: .status == 503}"), "retry.when reads .status"},
		{try(call, "when: '$error | .status == 402'"), ""},
		{try(call, "when: $input.status == 402"), ""},
	} {
		got := mustParse(t, header+"do: [a: {"+c[0]+"}]\nuse: {functions: {f: {"+call+"}}}").CatchTraps
		if len(got) != min(len(c[1]), 1) || len(got) == 1 && (got[0].Line != 2 || !strings.Contains(got[0].Name, c[1])) {
			t.Errorf("%s:\ngot %v, want %q", c[0], got, c[1])
		}
	}
}
