package manifest

import (
	"slices"

	"go.yaml.in/yaml/v3"
)

// pairs returns an object's keys and values as an alternating list, including the pairs added by YAML merge keys (<<). Unless
// quiet is set, it reports merges that Kubernetes would reject or interpret differently.
func (v value) pairs(quiet bool) []*yaml.Node {
	isMergeKey := func(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!merge" }
	if !slices.ContainsFunc(v.node.Content, isMergeKey) {
		return v.node.Content
	}
	m := merging{isMergeKey: isMergeKey, has: make(map[string]bool), seen: make(map[*yaml.Node]bool)}
	from := m.take(v.node)
	for i := 0; i < len(v.node.Content) && !isMergeKey(v.node.Content[i]); i += 2 {
		m.before = append(m.before, v.node.Content[i].Value)
	}
	for i, n := range from {
		at := v.at("<<").of(n)
		isObject := m.merge(at.node)
		switch {
		case quiet:
		case i > 0:
			at.problem("is there twice; name the objects in a list: [*a, *b]")
		case !isObject:
			at.problem("want an object or a list of objects, got %s", at.kind())
		case m.replaces != "":
			at.problem("put it before %s, which a cluster would replace by that of <<", m.replaces)
		}
	}
	return m.pairs
}

// merging collects the fields of a YAML object, including the fields that it inherits through merge keys (<<).
type merging struct {
	isMergeKey func(*yaml.Node) bool
	pairs      []*yaml.Node
	has        map[string]bool
	seen       map[*yaml.Node]bool // guards against cycles: an object may contain an alias of itself
	before     []string            // names of the fields that precede the first merge key
	replaces   string              // a field that precedes the merge key and also occurs in a merged object
}

// take adds a YAML object's fields to m, skipping names that m already has. It returns the values of the "<<" keys, to be merged next.
func (m *merging) take(object *yaml.Node) (from []*yaml.Node) {
	m.seen[object] = true
	known := len(m.pairs)
	for i := 0; i+1 < len(object.Content); i += 2 {
		key, field := object.Content[i], object.Content[i+1]
		switch {
		case m.isMergeKey(key):
			from = append(from, field)
		case !m.has[key.Value]:
			m.pairs = append(m.pairs, key, field)
		case slices.Contains(m.before, key.Value):
			m.replaces = key.Value
		}
	}
	for i := known; i < len(m.pairs); i += 2 {
		m.has[m.pairs[i].Value] = true // mark keys only now, or the loop above would drop duplicate keys that must be reported
	}
	return from
}

// merge adds the fields of n, which must be an object or a list of objects. It returns false for anything else.
func (m *merging) merge(n *yaml.Node) bool {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	switch {
	case m.seen[n]:
	case n.Kind == yaml.MappingNode:
		for _, from := range m.take(n) {
			m.merge(from) // ignore the result; a bad nested merge is reported where its object is defined
		}
	case n.Kind == yaml.SequenceNode:
		m.seen[n] = true
		return !slices.ContainsFunc(n.Content, func(item *yaml.Node) bool { return !m.merge(item) })
	default:
		return false
	}
	return true
}
