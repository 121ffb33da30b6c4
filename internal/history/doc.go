// Package history says what is remembered of runs, and how it is asked for. It needs only the standard library.
//
//	dispatcher --Entry--> backlog --Batch--> Store --Run, Summary, Count--> why, runs, the page
//
// A dispatcher writes one Entry for each stint of a run. Entries may come twice and in any order, so a run's Summary is
// made by Summary.Add, which gives the same result in every order.
package history
