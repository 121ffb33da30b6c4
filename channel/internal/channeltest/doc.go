// Package channeltest runs a complete Dispatcher in memory, with functions as steps. The tests of the engine and its subsystems
// import it with a dot, so that a scenario reads as a list of actions. Package enginetest is for tests without a running engine.
package channeltest
