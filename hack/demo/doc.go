// Command demo sends events through the sample flows of this repository. It builds and starts the programs, posts pictures, and
// draws each event's timeline.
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
//	go run ./hack/demo                   seven acts, and it ends
//	go run ./hack/demo --stay            the same, and then stays up
//	go run ./hack/demo --data DIR        keep the log and the pictures in DIR
//	go run ./hack/demo --plain           no colour, nothing that moves, ASCII
//
// Without --data, the demo leaves the pictures in a temporary folder, prints that folder's name at the end, and removes
// everything else. The demo needs no network, no broker and no configuration. The exit status is 0 if every event was seen to
// arrive.
//
// The demo runs one goroutine per child process (child.stop waits for it), plus those of os/exec. Others read the stream of hops
// (watchHops), serve the workflow's calls and the sleeping steps (until strike), and animate a terminal.Task.
package main
