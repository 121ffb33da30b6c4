// Package channellog finds a SidestepChannel's log and consumer groups from its status, and counts their records. The controllers of
// channels and of the installation share it, because they must agree on which records a channel has.
package channellog
