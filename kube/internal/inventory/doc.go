// Package inventory lists which subscription each stored group belongs to.
//
// Groups are named by UIDs, and so are their side logs, signed headers and links. Flows that are applied to a new cluster have
// other UIDs and no status. The inventory is in the ConfigMap sidestep-state, which is in the backup, so a subscription finds its
// former group by its name.
package inventory
