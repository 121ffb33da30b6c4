package manifest

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/channel/flow"
	runhistory "github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/sequence"
)

var labelAttribute = regexp.MustCompile(`^[a-z0-9]{1,32}$`)

// flowHistory reads a channel's "history" setting.
func flowHistory(v value) sequence.History {
	h := sequence.History{Keep: flow.DefaultHistory}
	v.object(fields{
		"keep":   func(v value) { h.Keep = keepFor(v) },
		"data":   func(v value) { h.Data = v.boolean() },
		"labels": func(v value) { h.Labels = labelAttributes(v) },
	})
	return h
}

func labelAttributes(v value) string {
	var names []string
	v.list(func(item value) {
		switch name := item.word("the name of an attribute"); {
		case !isString(item.node): // item.word has already reported the problem
		case !labelAttribute.MatchString(name):
			item.problem("want the name of an attribute, of up to 32 small letters and digits, such as subject, got %q", name)
		case slices.Contains(names, name):
			item.problem("%s is named twice", name)
		default:
			names = append(names, name)
		}
	})
	if len(names) > runhistory.MaxLabels {
		v.problem("has %d names, want %d at most", len(names), runhistory.MaxLabels)
	}
	return strings.Join(names, ",")
}

// ParseHistory reads the value of sequence.HistoryAnnotation.
func ParseHistory(text string) (sequence.History, error) {
	const longest = 1 << 10
	var root yaml.Node
	if len(text) > longest || yaml.Unmarshal([]byte(text), &root) != nil || len(root.Content) != 1 || root.Content[0].Kind != yaml.MappingNode {
		return sequence.History{}, errors.New("want the fields of a channel's history as one string, such as '{keep: 168h, data: false}'")
	}
	l := newLoading()
	h := flowHistory(value{doc: &document{load: l}, line: 1, node: root.Content[0]})
	if len(l.problems) > 0 {
		return sequence.History{}, errors.New(l.problems[0].Field + ": " + l.problems[0].Message)
	}
	return h, nil
}
