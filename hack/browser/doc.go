// Command browser takes pictures of the page at the admin address, in a real browser, into docs/.
// Its tests do there what people do.
//
//	stage: dispatcher standalone, flows, steps that answer or fail, events
//	  ^
//	  '-- Chromium (found on PATH) <-- its DevTools protocol -- pictures, tests
//
//	go run . [-o FOLDER] [-history 20m]
//
// It is a module of its own, as nothing else needs to drive a browser.
package main
