package terminal

import (
	"fmt"
	"sync"
	"time"
)

// Task shows the progress of a slow operation. On a terminal its line is animated.
type Task struct {
	s     *Screen
	what  string
	began time.Time
	stop  chan struct{}
	done  sync.WaitGroup

	mu     sync.Mutex
	detail string
	notes  int
	total  int // expected number of Note calls, if known
}

// frame is the interval between redraws.
const frame = 100 * time.Millisecond

// Task starts showing a task. The caller must call End.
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

// Note counts one finished unit of work, and sets the detail text shown beside the task.
func (t *Task) Note(detail string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.detail = detail
	t.notes++
	// If the line cannot be redrawn, print a new line after each quarter of the work.
	if !t.s.Live && t.notes < t.total && t.notes*4/t.total > (t.notes-1)*4/t.total {
		t.s.Printf("  %s: %s\n", t.what, t.left())
	}
}

// More sets how many further calls to Note are expected.
func (t *Task) More(notes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.total = t.notes + notes
}

// left formats the task's progress and estimated remaining time.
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
	const maxDetailWidth = 30 // keep the line short, because a line that wraps cannot be redrawn
	t.s.Printf("\r\x1b[K  %s %-32s %8s  %s",
		t.s.Blue(string(wheel[i%len(wheel)])), t.what, Brief(time.Since(t.began)), t.s.Dim(t.s.Cut(Text(detail), maxDetailWidth)))
}

// End stops the animation and prints the task's final line, marked as failed if err is not nil.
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
