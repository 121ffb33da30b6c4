// Package brokertest runs a NATS server, or a cluster of three, in child processes that tests can kill. It also provides a proxy
// that cuts or slows connections.
//
//	test --TCP--> Proxy (can cut or slow connections) --TCP--> Broker (a child process that can be killed) --> data folder
//
// The child is the test binary itself: TestMain begins with
//
//	if brokertest.IsBroker() {
//		os.Exit(brokertest.Serve())
//	}
//
// The child exits when the test process does, even after a crash.
package brokertest
