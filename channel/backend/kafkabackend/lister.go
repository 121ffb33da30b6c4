package kafkabackend

import "context"

// Groups implements backend.Lister.
func (b *Backend) Groups(ctx context.Context) (map[string][]string, error) {
	const what = "list groups"
	if err := b.check(ctx); err != nil {
		return nil, failure(what, err)
	}
	if err := b.catalog.reader.Sync(ctx); err != nil {
		return nil, failure(what, err)
	}
	groups := make(map[string][]string)
	for _, e := range b.catalog.made() {
		if e.Owner != nil {
			continue
		}
		for _, g := range b.catalog.groupsOf(e.Incarnation) {
			groups[string(e.Name)] = append(groups[string(e.Name)], g.Group)
		}
	}
	return groups, nil
}
