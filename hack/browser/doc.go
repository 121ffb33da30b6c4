// Command browser takes screenshots of the admin web page in a real browser, and writes them to docs/pictures. Its tests operate the page
// as a user would.
//
//	stage: dispatcher standalone, flows, steps that answer or fail, events
//	  ^
//	  '-- Chromium (found on PATH) <-- its DevTools protocol -- pictures, tests
//
//	go run . [-o FOLDER] [-history 20m]
//
// It is a module of its own, as nothing else needs to drive a browser.
package main
