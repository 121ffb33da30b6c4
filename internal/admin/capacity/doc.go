// Package capacity estimates how many dispatchers and brokers a load needs. It holds the autoscaling policy (scaling.go) and the
// model behind docs/capacity.md, the command "sidestep capacity" and the fleet simulation.
//
//	hack/bench/RESULTS.md -- go generate --> measured.go --.
//	                                                       v
//	                                Load ------------> Load.Plan --> Plan
//
// Its figures are in measured.go, which says where they were measured; disk.go calculates the syncs. A Plan
// names the assumptions that were not measured.
package capacity

//go:generate go run ../../../hack/capacity
