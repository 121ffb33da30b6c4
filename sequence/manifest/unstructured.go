package manifest

import "go.yaml.in/yaml/v3"

// Unstructured reads the same files as Load, and returns their objects of every kind, as written and unchecked. It unpacks Lists.
// The error is of type Problems.
func (o Loader) Unstructured(paths []string) (all []map[string]any, _ error) {
	s := o.Snapshot(paths)
	l := s.loading
	l.decode = func(_ *document, root value) {
		if root.node.Kind != yaml.MappingNode {
			return // such as a JSON patch for kustomize
		}
		datesAsText(root.node)
		var object map[string]any
		if err := root.node.Decode(&object); err != nil {
			root.problem("%v", err)
			return
		}
		items := []any{object}
		if object["kind"] == listKind {
			items, _ = object["items"].([]any)
		}
		for _, item := range items {
			if object, ok := item.(map[string]any); ok {
				all = append(all, object)
			}
		}
	}
	s.decode()
	if len(l.problems) > 0 {
		return nil, l.problems
	}
	return all, nil
}

// datesAsText keeps an unquoted date as the text that Kubernetes takes it for.
func datesAsText(n *yaml.Node) {
	if n.Tag == "!!timestamp" {
		n.Tag = "!!str"
	}
	for _, child := range n.Content {
		datesAsText(child)
	}
}
