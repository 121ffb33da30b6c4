package manifest

import (
	"fmt"

	"go.yaml.in/yaml/v3"
)

// maxAliased limits the number of values that a file's YAML aliases expand to. Ten lines can expand to a billion.
const maxAliased = 2_000_000

// aliases counts the values that YAML aliases expand to. The count covers a whole file, because an alias may refer to an earlier
// document in the file.
type aliases struct {
	sizes map[*yaml.Node]int // expanded sizes of the anchored nodes measured so far
	total int
}

// size counts the values in a YAML node, with aliases expanded. A long string counts as several values. If an alias is circular, or takes
// the file's total above maxAliased, size returns that alias and an error message.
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
