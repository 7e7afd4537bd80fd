package main

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// The table prints a ratio or a growth in bold if it exceeds these.
const (
	maxRatio  = 1.3
	maxGrowth = 15
)

// cell is a row at one size on one variant.
type cell struct {
	row    string
	factor int
	column string
}

// results has the result of each cell in each round.
type results map[cell]map[int]float64

func (r results) add(at cell, round int, value float64) {
	if r[at] == nil {
		r[at] = map[int]float64{}
	}
	r[at][round] = value
}

// median returns NaN for a cell without results.
func (r results) median(at cell) float64 { return rig.Median(slices.Collect(maps.Values(r[at]))) }

// table returns the results as Markdown.
func (r results) table(o options) string {
	variants := o.variants()
	var text strings.Builder
	fmt.Fprintf(&text, "Server CPU time per call in µs: medians of %d rounds, seed %d, nodes per server %d. ", o.rounds, o.seed, o.nodes)
	fmt.Fprintf(&text, "Ratios are to %s. Growth is for ten times the size.\n\n| Call | Size | %[1]s | growth |", variants[0])
	for _, v := range variants[1:] {
		fmt.Fprintf(&text, " %s | ratio | growth |", v)
	}
	text.WriteString("\n|---" + strings.Repeat("|--:", 3*len(variants)) + "|\n")
	for _, row := range o.rows {
		text.WriteString(r.line(row, o.size, 1, variants))
		if row.by != (dimension{}) {
			text.WriteString(r.line(row, o.size, scale, variants))
		}
	}
	return text.String()
}

func (r results) line(row row, keys, factor int, variants []variant) string {
	fields := []string{row.name, ""}
	if size := row.size(keys, factor); size > 0 {
		fields[1] = fmt.Sprintf("%d %s", size, row.by.unit)
	}
	for i, v := range variants {
		at := cell{row.name, factor, v.String()}
		value, growth := r.median(at), math.NaN()
		if math.IsNaN(value) {
			fields = append(fields, "")
		} else {
			fields = append(fields, rig.Number(value))
		}
		if i > 0 {
			fields = append(fields, marked("%.2f", rig.Ratio(r[at], r[cell{row.name, factor, variants[0].String()}]), maxRatio))
		}
		if factor == scale {
			growth = value / r.median(cell{row.name, 1, v.String()})
		}
		fields = append(fields, marked("%.1f", growth, maxGrowth))
	}
	return "| " + strings.Join(fields, " | ") + " |\n"
}

func marked(format string, value, limit float64) string {
	if math.IsNaN(value) {
		return ""
	}
	if value > limit {
		format = "**" + format + "**"
	}
	return fmt.Sprintf(format, value)
}
