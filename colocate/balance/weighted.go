package balance

// maxSchedule limits the length of a schedule. Weights with a larger sum are scaled down, but never below 1.
const maxSchedule = 4096

// newSchedule computes the order of turns with nginx's smooth weighted round robin. On each turn, every replica's credit grows by
// its weight, and the replica with the most credit is chosen and pays the sum of all weights. The order is periodic, so it is
// computed once, and a pick is a lock-free lookup.
func newSchedule(cs []candidate) []uint32 {
	weights := scaled(cs)
	sum := 0
	for _, w := range weights {
		sum += w
	}
	schedule, credit := make([]uint32, 0, sum), make([]int, len(cs))
	for range sum {
		most := 0
		for i, w := range weights {
			if credit[i] += w; credit[i] > credit[most] {
				most = i
			}
		}
		credit[most] -= sum
		schedule = append(schedule, uint32(most))
	}
	return schedule
}

// scaled returns the weights divided by their greatest common divisor, and scaled down to a sum of at most about maxSchedule.
func scaled(cs []candidate) []int {
	weights := make([]int, len(cs))
	divisor, sum := 0, 0.0
	for i, c := range cs {
		weights[i] = c.weight
		divisor = gcd(c.weight, divisor)
		sum += float64(c.weight)
	}
	shrink := max(1, sum/float64(divisor)/maxSchedule)
	for i := range weights {
		weights[i] = max(1, int(float64(weights[i])/float64(divisor)/shrink))
	}
	return weights
}

func gcd(a, b int) int {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}
