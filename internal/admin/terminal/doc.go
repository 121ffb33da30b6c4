// Package terminal writes for a person: in colour and with lines that move where that can be seen,
// plainly elsewhere. Text from users and their programs is shown through Text, so that nothing in
// it can move the cursor or pass for something else.
//
// Goroutines: one per Task, which draws the line of a Task on a terminal, awaited by Task.End.
package terminal
