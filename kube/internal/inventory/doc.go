// Package inventory records which subscription each stored consumer group belongs to.
//
// It is needed when a backup is restored to a new cluster. There, objects get new UIDs and lose their status. But consumer groups, their
// retry and dead letter logs, signed headers and callback URLs still use the old UIDs. The inventory is backed up with the ConfigMap
// sidestep-state, and lets a restored subscription look up its old group by the subscription's name.
package inventory
