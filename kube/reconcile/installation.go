package reconcile

import (
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherpoll"
	"github.com/sidestep-dev/sidestep/kube/internal/installation"
)

// The controller of Sidestep's own installation is in kube/internal. Programs outside kube/, such as cmd/controller, use it by these names.
type (
	// System applies config-sidestep, sweeps payloads and rotates shared keys.
	System = installation.System
	// Servers opens the backends and stores that config-sidestep names.
	Servers = installation.Servers
	// Settings holds the configuration in effect.
	Settings = installation.Settings
	// Scaler sets the number of dispatchers.
	Scaler = installation.Scaler
	// Rollback prepares an installation for an older release.
	Rollback = installation.Rollback
	// Uninstall keeps the controller running until an uninstallation no longer needs it.
	Uninstall = installation.Uninstall
	// Volumes diagnoses volume problems that keep the store from starting.
	Volumes = installation.Volumes
	// Dispatchers polls the dispatcher pods until they have applied a channel's changes.
	Dispatchers = dispatcherpoll.Dispatchers
)

// The names of the installation's Secrets, of their keys, and of its finalizer.
const (
	ServerTLS     = installation.ServerTLS
	StoreSecret   = installation.StoreSecret
	PasswordKey   = installation.PasswordKey
	TrustKey      = installation.TrustKey
	SigningSecret = installation.SigningSecret
	SigningKey    = installation.SigningKey
	Uninstalling  = installation.Uninstalling
)

var (
	// ErrNoVolume means that the built-in store has no volume.
	ErrNoVolume = installation.ErrNoVolume
	// FillSecrets fills the shared Secrets that are empty, and renews the keys that are due.
	FillSecrets = installation.FillSecrets
	// ReadKey returns the key that signs internal headers.
	ReadKey = installation.ReadKey
	// HoldBodies prepares a client configuration for Uninstall.
	HoldBodies = installation.HoldBodies
	// NewScaler returns a Scaler for the dispatchers' Deployment.
	NewScaler = installation.NewScaler
	// NewDispatchers returns a Dispatchers that polls the pods with the given labels.
	NewDispatchers = dispatcherpoll.New
)

// Roll is the former name of Dispatchers.
//
// Deprecated: use Dispatchers.
type Roll = Dispatchers

// NewRoll is the former name of NewDispatchers.
//
// Deprecated: use NewDispatchers.
var NewRoll = NewDispatchers
