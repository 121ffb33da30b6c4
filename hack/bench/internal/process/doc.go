// Package process runs the parts of a benchmark as child processes, and reads their resource use.
//
//	parent                                child
//	Start ------------ exec ------------> Announce: one JSON line on stdout
//	   <------------- Ready -------------
//	Usage ----------- /proc ------------>
//	Stop ------------- kill ------------> gone
//	(parent dies) --- stdin closes -----> WithParent's context ends
//	              --- Pdeathsig --------> gone, whatever it does
//
// Start leaves only the goroutines of os/exec running, and Stop waits for them. WithParent starts a goroutine that reads stdin
// until EOF.
package process
