package rig

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Integers parses a comma-separated list of positive integers.
func Integers(text string) (numbers []int, _ error) {
	for word := range strings.SplitSeq(text, ",") {
		n, err := strconv.Atoi(word)
		if err != nil || n < 1 {
			return nil, fmt.Errorf("%q is not a positive integer", word)
		}
		numbers = append(numbers, n)
	}
	return numbers, nil
}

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
func Ratio(of, to map[int]float64) float64 { return Median(Ratios(of, to)) }

// Ratios returns the ratio of two metrics for each round that has both, in no particular order.
func Ratios(of, to map[int]float64) (ratios []float64) {
	for round, v := range of {
		if base, ok := to[round]; ok && base > 0 {
			ratios = append(ratios, v/base)
		}
	}
	return ratios
}

// Number prints a value with four digits, or all before the point.
func Number(v float64) string {
	places := 3
	for limit := 10.0; places > 0 && math.Abs(v) >= limit; limit *= 10 {
		places--
	}
	return strconv.FormatFloat(v, 'f', places, 64)
}
