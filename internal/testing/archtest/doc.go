// Package archtest checks that packages import only the layers beneath them. It has tests only.
//
//	cmd --> { kube, internal/standalone, internal/natsserver/store } --> { channel, sequence, claimcheck, colocate }
//	                                               |
//	                                               v
//	                                         channel/backend <-- *backend
//
//	go list -deps --> graph of imports --> rules (rules_test.go) --> advice
package archtest
