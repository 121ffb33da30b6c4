// Package archtest contains only tests. They check a few coding conventions, and that packages import only the layers beneath them.
//
//	cmd --> { kube, internal/standalone, internal/natsserver/store } --> { channel, sequence, claimcheck, colocate }
//	                                               |
//	                                               v
//	                                         channel/backend <-- *backend
//
//	go list -deps --> graph of imports --> rules (rules_test.go) --> advice
package archtest
