package adopt

import (
	"crypto/sha256"
	"fmt"
	"maps"
)

// digestLabel is the digest of a copy's spec as it was first printed. It tells an edit of the original from an edit of the copy.
const digestLabel = "sidestep.dev/copied-spec"

// digest leaves out the fields that a move changes.
func digest(o object) string {
	spec := maps.Clone(o.at("spec"))
	delete(spec, "channelTemplate")
	delete(spec, "config")
	return fmt.Sprintf("v%.6x", sha256.Sum256(fmt.Append(nil, spec))) // fmt sorts the keys of maps
}

// checkCurrent returns an error if the original was edited after it was copied, since moving the events would undo that edit. fresh
// is what the copy would be now.
func (m *move) checkCurrent(existing, fresh object) error {
	copied, now := existing.text("metadata", "labels", digestLabel), digest(fresh)
	if copied == "" || copied == now || digest(existing) == now || m.forwardsTo() == m.Name {
		return nil
	}
	return fmt.Errorf("the original of %s was edited after it was copied. Make the same edit in the copy; or delete the copy, if it has had no events; "+
		"or remove its label %s to keep it as it is. Then run this command again", m.where(existing), digestLabel)
}

// checkOrphans returns an error if one of the existing objects is a copy whose original has gone.
func (m *move) checkOrphans(existing []object) error {
	planned := map[string]bool{}
	for _, o := range m.plan.Objects {
		planned[m.where(o)] = true
	}
	for _, o := range existing {
		if m.added(o) && sameNamespace(o.namespace(), m.Namespace) && !planned[o.id()] && o.text("metadata", "labels", digestLabel) != "" && m.forwardsTo() != m.Name {
			return fmt.Errorf("the original of %s is gone. Delete the copy, or remove its label %s to keep it. Then run this command again", o.id(), digestLabel)
		}
	}
	return nil
}
