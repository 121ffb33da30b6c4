// Package capacity estimates how many dispatchers and brokers a load needs. It holds the autoscaling policy (scaling.go) and the
// model behind docs/administration/capacity.md, the command "sidestep capacity" and the fleet simulation.
//
//	hack/bench/RESULTS.md -- go generate --> measured.go --.
//	                                                       v
//	                                Load ------------> Load.Plan --> Plan
//
// The model uses the benchmark results in measured.go, which also says where they were measured. Disk load is calculated instead
// (disk.go). Each Plan lists the assumptions that no measurement backs.
package capacity

//go:generate go run ../../../hack/capacity
