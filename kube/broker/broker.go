// Package broker contains aliases for the names that moved to package clusterbackends.
//
// Deprecated: use package clusterbackends.
package broker

import "github.com/sidestep-dev/sidestep/kube/clusterbackends"

// These constants moved to package clusterbackends.
const (
	// StateName is clusterbackends.StateName.
	//
	// Deprecated: use clusterbackends.StateName.
	StateName = clusterbackends.StateName
	// User is clusterbackends.User.
	//
	// Deprecated: use clusterbackends.User.
	User = clusterbackends.User
)

type (
	// Store is clusterbackends.Store.
	//
	// Deprecated: use clusterbackends.Store.
	Store = clusterbackends.Store
	// Servers is clusterbackends.Servers.
	//
	// Deprecated: use clusterbackends.Servers.
	Servers = clusterbackends.Servers
	// State is clusterbackends.State.
	//
	// Deprecated: use clusterbackends.State.
	State = clusterbackends.State
)

// ReadState is clusterbackends.ReadState.
//
// Deprecated: use clusterbackends.ReadState.
var ReadState = clusterbackends.ReadState
