// Package timeline draws an event's timeline, and works out where the event is now. It combines the hops that dispatchers report
// with the store and with history.
//
//	adminapi.Hop --> Journey --> Drawer.Draw --> a picture in text
//	             '-------------> Drawer.Live --> a line
package timeline
