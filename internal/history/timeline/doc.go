// Package timeline draws an event's timeline, and works out where the event is now. It combines the hops that dispatchers report
// with the store and with history.
//
//	delivery attempts (adminapi.Hop) --+--> Journey --> Drawer.Draw --> the event's whole timeline, as text
//	                                   '--------------> Drawer.Live --> one line per attempt
package timeline
