package manualtest

import (
	"cmp"
	"go/constant"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// limits names, for each row of limits.md, the constants behind its numbers, in their order.
var limits = names{
	"an event's data; larger gets 413":   "payload.DefaultMaxEventBytes",
	"a structured event or a batch":      "manifest.defaultStructuredBytes",
	"events in a batch":                  "ingress.maxBatch",
	"an event's attributes":              "event.MaxAttributes event.MaxHeader",
	"a slow upload":                      "ingress.DefaultBodyIdle ingress.DefaultBodyRate",
	"a delay":                            "event.MaxDelay",
	"`Prefer: wait`":                     "ingress.MaxWait claimcheck.NoteTTL",
	"one attempt":                        "engine.DefaultAttemptTimeout",
	"a step's events in progress":        "engine.DefaultWindow",
	"`max-in-flight`":                    "notation.MaxInFlight",
	"`partitions`":                       "manifest.maxPartitions",
	"attributes in `carry`":              "flow.MaxCarry",
	"nested flows":                       "flow.MaxReturns",
	"rounds through Brokers":             "engine.MaxReplies",
	"a filter":                           "filter.maxDepth filter.maxExpression filter.maxNesting",
	"EventTypes made for a Broker":       "serve.maxEventTypes",
	"edits that events follow":           "flow.maxVersions flow.maxRecordedSteps",
	"steps in one pod":                   "sidecar.MaxPorts",
	"a join":                             "join.MaxSlots join.MaxPartsPerKey join.MaxParts",
	"the wait for a join or late answer": "join.MaxWithin",
	"a link's terms":                     "notation.maxChoicesBytes waits.maxLinkText",
	"a source":                           "stream.MaxList mapping.maxKeyBytes streams.defaultMaxBacklog",
	"an event for a sink":                "streams.maxInlineBytes",
	"a file of flows":                    "manifest.maxFileBytes manifest.maxAliased",
	"a definition":                       "workflow.MaxDefinition workflow.maxDefinedTasks meter.MaxProgram",
	"a run's data, a webhook or an OpenAPI document": "values.MaxData",
	"a run":                              "workflow.MaxLife workflow.maxTasks workflow.maxBranches workflow.maxFiles",
	"at once in a run":                   "workflow.MaxCalls workflow.MaxWaits",
	"runs that start each other":         "engine.MaxReplies workflows.MaxBreadth",
	"events that precede their `listen`": "join.MaxPartsPerKey workflow.EarlyEvent",
	"a value":                            "values.MaxDepth values.MaxDigits",
	"an expression":                      "jq.MaxExpression meter.ExpressionSteps meter.expressionBytes",
	"one jq function":                    "meter.OperationSteps meter.OperationBytes",
	"a schema check, or an expression with secrets": "meter.BriefSteps",
	"computing between calls or waits":              "meter.advanceSteps",
	"a schema":                                      "validation.maxSubschemas",
	"a regular expression":                          "regexps.maxPattern notation.maxSize notation.maxValue",
	"a request":                                     "requests.MaxRequestHead requests.MaxParts openapi.maxParameters",
	"an error's detail":                             "workflow.MaxRefusal faults.MaxDetail",
	"dead letters":                                  "letters.DefaultKeepDeadLetters",
	"history":                                       "flow.DefaultHistory historydb.DefaultMaxBytes",
	"a run in history":                              "history.MaxLabels history.MaxData",
	"a namespace's cancellations":                   "runs.MaxCancellations runs.KeepCancellations",
	"a replay or redrive":                           "adminapi.LongestAction",
	"captured data":                                 "capture.MaxDataBytes",
	"a page of the API":                             "adminapi.MaxListed adminapi.MaxListedWithData adminapi.MaxDataBytes",
	"an answer of the API or `/metrics`":            "adminapi.maxAnswerBytes adminapi.AnswerTimeout",
	"the wait at a busy API, before 503":            "adminapi.maxQueueTime",
}

var units = map[string]int64{
	"KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30,
	"s": int64(time.Second), "minute": int64(time.Minute), "hour": int64(time.Hour), "day": int64(24 * time.Hour),
}

func TestLimits(t *testing.T) {
	quantity, reference := regexp.MustCompile(`(\d[\d,]*)(?: (\w+?)s?\b)?`), names{}
	for _, heading := range []string{"Events and flows", "Workflows", "Operation"} {
		for _, row := range rows("limits.md", heading) {
			what := strings.TrimSpace(row[0])
			reference[what] = "docs/reference/limits.md"
			var shown, want []int64
			for _, m := range quantity.FindAllStringSubmatch(row[1], -1) {
				shown = append(shown, must(strconv.ParseInt(strings.ReplaceAll(m[1], ",", ""), 10, 64))*cmp.Or(units[m[2]], 1))
			}
			for name := range strings.FieldsSeq(limits[what]) {
				value, ok := constant.Int64Val(named(name))
				if !ok {
					t.Errorf("%s: found no integer constant %s", what, name)
				}
				want = append(want, value)
			}
			if !slices.Equal(shown, want) {
				t.Errorf("%s: limits.md has %v, but its constants [%s] are %v", what, shown, limits[what], want)
			}
		}
	}
	requireIn(t, "the reference", reference, limits)
}
