// Command failover kills one of three processes that share many logs on an external broker, and measures how long the other two
// take to deliver its records:
//
//	this process: publishes ---> [broker] ---> member 1 (SIGKILL) --+
//	                                |--------> member 2 ------------+--> which record came
//	                                +--------> member 3 ------------+
//
// Each member is a child process that subscribes to every log through the same backend as a dispatcher. Every log gets one record
// before the kill, and one right after it. The failover is complete when all these records have arrived. Each process's resource
// use is measured while all logs are idle.
package main
