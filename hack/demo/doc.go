// Command demo shows events going through the samples of this repository: it
// builds what is needed, runs it, posts pictures, and draws each one's way.
//
//	           go build                    start on free ports
//	source ---------------> binaries --+--------------------> steps
//	                                   |                        ^ |
//	config/samples/*.yaml --rewrite----+--> dispatcher ---------+ | files
//	                        addresses       ^   |                 v
//	config/samples/pictures --post----------+   | /debug/hops   pictures/
//	                                            v
//	                                         journal --> internal/history/timeline
//
//	go run ./hack/demo                   six acts, and it ends
//	go run ./hack/demo --stay            the same, and then stays up
//	go run ./hack/demo --data DIR        keep the log and the pictures in DIR
//	go run ./hack/demo --plain           no colour, nothing that moves, ASCII
//
// Without --data the pictures stay in a temporary folder, which is named at the
// end, and all else is removed. It needs no network, no broker and no
// configuration. The exit status is 0 if every event was seen to arrive.
//
// Goroutines: one for each child (started by startChild, ends with the child,
// awaited by child.stop), with those of os/exec that read what it prints; one
// that reads the stream of hops (watchHops, awaited by its stop function);
// the goroutines of the server that the workflow calls (openShop, closed by strike); and
// that of a terminal.Task.
package main
