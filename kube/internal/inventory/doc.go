// Package inventory records which subscription each stored consumer group belongs to.
//
// It exists for restoring to a new cluster, where objects get new UIDs and lose their status. Groups, side logs, signed headers
// and links are still named after the old UIDs. The inventory is backed up with the ConfigMap sidestep-state, so a restored
// subscription can find its former group by its own name.
package inventory
