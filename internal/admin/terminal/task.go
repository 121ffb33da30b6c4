package terminal

import (
	"fmt"
	"sync"
	"time"
)

// Task is something that takes a while. On a terminal its line moves.
type Task struct {
	s     *Screen
	what  string
	began time.Time
	stop  chan struct{}
	done  sync.WaitGroup

	mu     sync.Mutex
	detail string
	notes  int
	total  int // notes there will be, as far as that is known
}

// frame is how often the line is drawn.
const frame = 100 * time.Millisecond

// Task begins one; it must be ended.
func (s *Screen) Task(what string) *Task {
	t := &Task{s: s, what: what, began: time.Now(), stop: make(chan struct{})}
	if !s.Live {
		s.Printf("  %s ...\n", what)
		return t
	}
	t.done.Go(func() {
		tick := time.NewTicker(frame)
		defer tick.Stop()
		for i := 0; ; i++ {
			t.draw(i)
			select {
			case <-t.stop:
				return
			case <-tick.C:
			}
		}
	})
	return t
}

// Note records a piece of work that was done for the task.
func (t *Task) Note(detail string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.detail = detail
	t.notes++
	// Where the line does not move, each quarter has one of its own.
	if !t.s.Live && t.notes < t.total && t.notes*4/t.total > (t.notes-1)*4/t.total {
		t.s.Printf("  %s: %s\n", t.what, t.left())
	}
}

// More says how many notes are still to come.
func (t *Task) More(notes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.total = t.notes + notes
}

// left says how far the task is, and how long it will take at its pace so far.
func (t *Task) left() string {
	rest := time.Since(t.began) * time.Duration(t.total-t.notes) / time.Duration(t.notes)
	return fmt.Sprintf("%d of %d, %d min left", t.notes, t.total, (rest+time.Minute-1)/time.Minute)
}

var wheel = []rune("⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏")

func (t *Task) draw(i int) {
	t.mu.Lock()
	detail := t.detail
	switch {
	case t.notes > 0 && t.notes < t.total:
		detail = t.left()
	case t.notes > 0:
		detail = fmt.Sprintf("%d  %s", t.notes, detail)
	}
	t.mu.Unlock()
	const room = 30 // a line that wraps could not be drawn over
	t.s.Printf("\r\x1b[K  %s %-32s %8s  %s",
		t.s.Blue(string(wheel[i%len(wheel)])), t.what, Brief(time.Since(t.began)), t.s.Dim(t.s.Cut(Text(detail), room)))
}

// End draws the line for the last time.
func (t *Task) End(err error) {
	close(t.stop)
	t.done.Wait()
	start := ""
	if t.s.Live {
		start = "\r\x1b[K"
	}
	mark := t.s.Green(t.s.Sign("✓", "ok"))
	if err != nil {
		mark = t.s.Red(t.s.Sign("✗", "failed"))
	}
	t.s.Printf("%s  %s %-32s %8s\n", start, mark, t.what, Brief(time.Since(t.began)))
}
