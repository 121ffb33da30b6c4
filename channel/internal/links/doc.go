// Package links has the URLs to which late answers are posted, for steps and workflows alike. It knows nothing of the waits behind them.
//
//	links.go  how a link is made, and goes out with a call; mask.go keeps it out of errors
//	offer.go  how it is opened, and the terms that a 202 sets
//	notes.go  how it stands, as any dispatcher can read in the payload store
package links
