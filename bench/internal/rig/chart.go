package rig

import (
	"fmt"
	"html"
	"strings"
)

// Chart is a figure as horizontal bars.
type Chart struct {
	Title, Unit string
	Bars        []Bar
}

// Bar is the median of a server's rounds, with the least and the most of them.
type Bar struct {
	Label               string
	Middle, Least, Most float64
	// Baseline draws the bar in grey.
	Baseline bool
}

// The sizes of a chart in pixels.
const (
	chartWidth = 720
	// minLabelWidth is widened for long labels, by about charWidth per character.
	minLabelWidth = 160
	charWidth     = 7
	valueWidth    = 80
	headHeight    = 56
	barHeight     = 18
	rowHeight     = 28
)

// SVG draws the bars from zero, and across the end of each a line from the least to the
// most of the rounds.
func (c Chart) SVG() string {
	longest, labelWidth := 0.0, minLabelWidth
	for _, b := range c.Bars {
		longest, labelWidth = max(longest, b.Most), max(labelWidth, charWidth*len(b.Label)+8)
	}
	scale := 0.0
	if longest > 0 {
		scale = float64(chartWidth-labelWidth-valueWidth) / longest
	}
	height := headHeight + rowHeight*len(c.Bars)
	var s strings.Builder
	fmt.Fprintf(&s, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="13">`+"\n", chartWidth, height)
	s.WriteString(`<rect width="100%" height="100%" fill="#fff"/>` + "\n")
	fmt.Fprintf(&s, `<text x="8" y="20" font-size="15" font-weight="bold">%s</text>`+"\n", html.EscapeString(c.Title))
	fmt.Fprintf(&s, `<text x="8" y="40" fill="#666">%s</text>`+"\n", html.EscapeString(c.Unit))
	for i, b := range c.Bars {
		color := "#3a7"
		if b.Baseline {
			color = "#999"
		}
		top := headHeight + rowHeight*i
		middle := top + barHeight/2
		fmt.Fprintf(&s, `<text x="%d" y="%d" text-anchor="end">%s</text>`+"\n", labelWidth-8, middle+5, html.EscapeString(b.Label))
		fmt.Fprintf(&s, `<rect x="%d" y="%d" width="%.1f" height="%d" fill="%s"/>`+"\n", labelWidth, top, b.Middle*scale, barHeight, color)
		fmt.Fprintf(&s, `<path d="M%.1f %dH%.1f" stroke="#000"/>`+"\n", float64(labelWidth)+b.Least*scale, middle, float64(labelWidth)+b.Most*scale)
		fmt.Fprintf(&s, `<text x="%.1f" y="%d">%s</text>`+"\n", float64(labelWidth)+b.Most*scale+8, middle+5, Number(b.Middle))
	}
	s.WriteString("</svg>\n")
	return s.String()
}
