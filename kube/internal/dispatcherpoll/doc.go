// Package dispatcherpoll asks the dispatcher pods what they have applied, what they support, and which problems they see. The controllers of
// channels and of the installation share it. The messages are in kube/internal/dispatcherstatus.
package dispatcherpoll
