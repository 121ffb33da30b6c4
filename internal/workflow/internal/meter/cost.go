package meter

// Cost is an upper estimate of the resources that an operation needs: its steps, the bytes that its result may retain, and the
// Scratch bytes that it uses only while it runs.
type Cost struct{ Steps, Bytes, Scratch int }

func (c Cost) Plus(d Cost) Cost {
	return Cost{c.Steps + d.Steps, c.Bytes + d.Bytes, c.Scratch + d.Scratch}
}

// Times multiplies c by n. To avoid overflow, the factors are capped at a value far above every limit.
func (c Cost) Times(n int) Cost {
	n = min(max(n, 0), 1<<30)
	return Cost{min(c.Steps, 1<<30) * n, min(c.Bytes, 1<<30) * n, min(c.Scratch, 1<<30) * n}
}
