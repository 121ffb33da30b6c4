// Package stats provides the statistics that the benchmarks need: quantiles, pairwise ratios and confidence intervals.
package stats

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"gonum.org/v1/gonum/stat"
	"gonum.org/v1/gonum/stat/distuv"
)

// Quantile returns the q-quantile (0 to 1) of values that are sorted already,
// interpolated between the two nearest (R's type 7). NaN if there are none.
func Quantile(sorted []float64, q float64) float64 {
	if len(sorted) == 0 {
		return math.NaN()
	}
	at := q * float64(len(sorted)-1)
	below := int(math.Floor(at))
	if below+1 >= len(sorted) {
		return sorted[len(sorted)-1]
	}
	part := at - float64(below)
	return sorted[below]*(1-part) + sorted[below+1]*part
}

// Summary describes the spread of a set of values.
type Summary struct {
	N                int
	Min, Median, Max float64
}

// Summarize returns the Summary of values, ignoring NaNs. It does not modify values.
func Summarize(values []float64) Summary {
	sorted := make([]float64, 0, len(values))
	for _, v := range values {
		if !math.IsNaN(v) {
			sorted = append(sorted, v)
		}
	}
	slices.Sort(sorted)
	return Summary{
		N:      len(sorted),
		Min:    Quantile(sorted, 0),
		Median: Quantile(sorted, 0.5),
		Max:    Quantile(sorted, 1),
	}
}

// Format returns "median (min–max)", with the given number of decimals and thousands separators.
func (s Summary) Format(decimals int) string {
	if s.N == 0 {
		return "–"
	}
	return fmt.Sprintf("%s (%s–%s)", Number(s.Median, decimals), Number(s.Min, decimals), Number(s.Max, decimals))
}

// Number formats v with the given number of decimals, and commas as thousands separators.
func Number(v float64, decimals int) string {
	text := strconv.FormatFloat(math.Abs(v), 'f', decimals, 64)
	whole, rest, _ := strings.Cut(text, ".")
	for at := len(whole) - 3; at > 0; at -= 3 {
		whole = whole[:at] + "," + whole[at:]
	}
	if rest != "" {
		whole += "." + rest
	}
	if v < 0 {
		whole = "-" + whole
	}
	return whole
}

// Ratios divides a by b element by element. That compares values from the same round, so a slowdown of a whole round cancels out.
// Rounds that are missing or NaN in either slice are skipped.
func Ratios(a, b []float64) []float64 {
	var ratios []float64
	for i := range min(len(a), len(b)) {
		if r := a[i] / b[i]; !math.IsNaN(r) && !math.IsInf(r, 0) {
			ratios = append(ratios, r)
		}
	}
	return ratios
}

// Confidence returns the confidence interval for the geometric mean of ratios, at a level from 0 to 1. It assumes normally
// distributed logarithms (Student's t). For fewer than two ratios, it returns 0 and infinity.
func Confidence(ratios []float64, confidence float64) (low, high float64) {
	if len(ratios) < 2 {
		return 0, math.Inf(1)
	}
	mean, deviation := logarithms(ratios)
	half := halfWidth(deviation, len(ratios), confidence)
	return math.Exp(mean - half), math.Exp(mean + half)
}

// logarithms returns the mean and standard deviation of the logarithms of ratios.
func logarithms(ratios []float64) (mean, deviation float64) {
	logs := make([]float64, len(ratios))
	for i, r := range ratios {
		logs[i] = math.Log(r)
	}
	return stat.MeanStdDev(logs, nil)
}

// halfWidth returns half the width of the confidence interval for the mean of n values.
func halfWidth(deviation float64, n int, confidence float64) float64 {
	t := distuv.StudentsT{Mu: 0, Sigma: 1, Nu: float64(n - 1)}.Quantile((1 + confidence) / 2)
	return t * stat.StdErr(deviation, float64(n))
}
