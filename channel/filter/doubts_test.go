package filter

import (
	"strings"
	"testing"
)

func TestDoubtsNameWhatNoEventCanMatch(t *testing.T) {
	for name, tt := range map[string]struct {
		spec Spec
		want []string
	}{
		"nothing":  {},
		"sound":    {spec: Spec{Attributes: map[string]string{"type": "a"}, All: []Spec{{CESQL: "LENGTH(orderid) > 2 AND NOT EXISTS x AND type LIKE 'FOO(%'"}}}},
		"in code":  {Spec{Attributes: map[string]string{"correlationId": "7"}}, []string{`attributes: no event has an attribute "correlationId"`}},
		"in HTTP":  {Spec{All: []Spec{{}, {Exact: map[string]string{"ce-type": "a"}}}}, []string{`all[1]: exact: no event has an attribute "ce-type"`}},
		"the data": {Spec{Any: []Spec{{Prefix: map[string]string{"data": "a"}}}}, []string{"any[0]: prefix: data is no attribute"}},
		"no function": {
			Spec{Not: &Spec{CESQL: `type = 'a' OR is_new(source) OR LENGTH(id, 1) = 2`}},
			[]string{"not: cesql: there is no function is_new that takes 1 arg", "not: cesql: there is no function LENGTH that takes 2 arg"},
		},
		"a function of Knative's own brokers": {
			Spec{CESQL: `KN_VERIFY_CORRELATION_ID(replyid, "rr", "default", "request-reply-keys", 0, 1)`}, []string{"no function KN_VERIFY_CORRELATION_ID"},
		},
		"data in an expression": {Spec{CESQL: "Data = 'a'"}, []string{"cesql: data is no attribute"}},
		"no expression":         {spec: Spec{CESQL: "a = ("}},
	} {
		got := tt.spec.Doubts()
		if len(got) != len(tt.want) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
			continue
		}
		for i, want := range tt.want {
			if !strings.Contains(got[i], want) {
				t.Errorf("%s: got %q, want %q", name, got[i], want)
			}
		}
	}
}
