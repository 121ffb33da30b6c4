// Package inventory records which subscription each stored consumer group belongs to.
//
// Groups, side logs, signed headers and links are named after UIDs. Flows that are applied to a new cluster get new UIDs and have
// no status. The inventory is backed up with the ConfigMap sidestep-state, so a restored subscription can look up its former
// group by subscription name.
package inventory
