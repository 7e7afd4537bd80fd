package rig

import (
	"math"
	"slices"
	"strconv"
)

// Median returns the middle of values, the lower one of two, and NaN if there are none.
func Median(values []float64) float64 {
	if len(values) == 0 {
		return math.NaN()
	}
	sorted := slices.Sorted(slices.Values(values))
	return sorted[(len(sorted)-1)/2]
}

// Ratio returns the median of the ratios of two metrics in the same round, and NaN if
// there is no round with both.
func Ratio(of, to map[int]float64) float64 {
	var ratios []float64
	for round, v := range of {
		if base, ok := to[round]; ok && base > 0 {
			ratios = append(ratios, v/base)
		}
	}
	return Median(ratios)
}

// Number prints a value with four digits, or all before the point.
func Number(v float64) string {
	places := 3
	for limit := 10.0; places > 0 && math.Abs(v) >= limit; limit *= 10 {
		places--
	}
	return strconv.FormatFloat(v, 'f', places, 64)
}
