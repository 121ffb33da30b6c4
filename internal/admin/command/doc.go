// Package command is the command line for seeing and running flows: the verbs of sidestep, and their output.
//
//	arguments --> verb --> Fleet: one dispatcher, or all of a cluster --> adminapi.Client
//	                |                                                         |
//	                '---- text for a terminal, or JSON <--- answers, joined --'
//
// It does not know how a cluster is reached: the caller of Run brings that along, so that nothing
// of Kubernetes is linked where it is not wanted.
//
// Goroutines: one for each dispatcher that is asked, awaited by each; and one to read the user's
// answer to a question, which ends with the process.
package command
