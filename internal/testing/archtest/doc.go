// Package archtest checks that packages import only the layers beneath them. It has tests only.
//
//	cmd --> { kube, internal/standalone, internal/store } --> { channel, sequence, claimcheck, colocate }
//	                                               |
//	                                               v
//	                                         channel/backend <-- *backend
//
//	internal/: standalone, store --> process --> ops --> config --> channel --> engine --> base
//
//	go list -deps --> graph of imports --> rules (rules_test.go) --> advice
package archtest
