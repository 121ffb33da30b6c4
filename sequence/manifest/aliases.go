package manifest

import (
	"fmt"

	"go.yaml.in/yaml/v3"
)

// maxAliased bounds the values that the aliases of a file stand for. Ten lines can stand for a billion.
const maxAliased = 2_000_000

// aliases measures the documents of a file before they are read. An alias may name an anchor of an earlier document.
type aliases struct {
	sizes map[*yaml.Node]int // of the nodes with anchors, once they are measured
	total int
}

// size returns how many values n stands for. A long text counts as several. If that is too many, it returns the alias to blame.
func (a *aliases) size(n *yaml.Node) (size int, wrong *yaml.Node, why string) {
	if n.Kind == yaml.AliasNode {
		size = a.sizes[n.Alias]
		if a.total += size; size == 0 {
			return 0, n, fmt.Sprintf("the alias *%.40s is within its own anchor", n.Value)
		} else if a.total > maxAliased {
			return 0, n, fmt.Sprintf("the aliases up to *%.40s stand for more than %d values; use fewer", n.Value, maxAliased)
		}
		return size, nil, ""
	}
	size = 1 + len(n.Value)/16
	for _, child := range n.Content {
		own, wrong, why := a.size(child)
		if wrong != nil {
			return 0, wrong, why
		}
		size += own
	}
	if n.Anchor != "" {
		if a.sizes == nil {
			a.sizes = map[*yaml.Node]int{}
		}
		a.sizes[n] = size
	}
	return size, nil, ""
}
