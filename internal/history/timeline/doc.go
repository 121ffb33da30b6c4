// Package timeline draws the way of an event, from the hops that dispatchers tell of.
//
//	adminapi.Hop --> Journey --> Drawer.Draw --> a picture in text
//	             '-------------> Drawer.Live --> a line
package timeline
