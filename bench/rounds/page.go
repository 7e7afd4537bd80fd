package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// page prints a report.
type page struct {
	report  report
	groups  []group
	servers []server
	// notes are what is to be said of servers.
	notes []string
}

// chartsFolder holds the charts, beside the text.
const chartsFolder = "charts"

// write writes the text, the charts and the raw figures to a folder.
func (p page) write(folder string) error {
	charts := filepath.Join(folder, chartsFolder)
	if err := os.MkdirAll(charts, 0o755); err != nil {
		return err
	}
	raw, err := json.MarshalIndent(p.report, "", "\t")
	if err != nil {
		return err
	}
	files := map[string][]byte{
		filepath.Join(folder, "results.json"): append(raw, '\n'),
		filepath.Join(charts, "ratios.svg"):   []byte(p.ratioChart().SVG()),
		filepath.Join(folder, "RESULTS.md"):   []byte(p.markdown(chartsFolder)),
	}
	for _, g := range p.groups {
		for _, f := range g.figures {
			files[filepath.Join(charts, f.key+".svg")] = []byte(p.chart(f).SVG())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if err := os.WriteFile(name, files[name], 0o644); err != nil {
			return err
		}
	}
	return nil
}

// markdown returns the tables, with the charts that lie in a folder unless it is empty.
func (p page) markdown(charts string) string {
	var b strings.Builder
	r := p.report
	b.WriteString("# Benchmark results\n\n")
	fmt.Fprintf(&b, "%s, %d cores", r.Date.Format("2006-01-02"), r.Cores)
	if r.CPU != "" {
		fmt.Fprintf(&b, " (%s)", r.CPU)
	}
	fmt.Fprintf(&b, ", shared by servers and clients; %d alternating rounds of %v s per workload.\n", r.Rounds, r.Seconds)
	fmt.Fprintf(&b, "Values are medians. Parentheses give the median per-round ratio to %s and, after a semicolon,\n", p.servers[0].name)
	b.WriteString("to the same server with one shard. Server CPU is summed over all nodes.\n")
	if len(p.notes) > 0 {
		b.WriteString("\n* " + strings.Join(p.notes, ".\n* ") + ".\n")
	}
	p.comparisons(&b)
	p.grouping(&b)
	for _, g := range p.groups {
		p.table(&b, g)
		if charts == "" {
			continue
		}
		b.WriteByte('\n')
		for _, f := range g.figures {
			fmt.Fprintf(&b, "![%s](%s/%s.svg)\n", f.title, charts, f.key)
		}
	}
	p.timelines(&b)
	if err := r.failures(); err != nil {
		fmt.Fprintf(&b, "\n## Failed\n\n```\n%v\n```\n", err)
	}
	return b.String()
}

func (p page) table(b *strings.Builder, g group) {
	fmt.Fprintf(b, "\n## %s\n\n", g.title)
	if f := g.figures[0]; f.openLoop {
		p.pooledTable(b, f)
		return
	}
	fmt.Fprintf(b, "| work | server | %s |\n|---|---|%s\n", strings.Join(g.metrics(), " | "), strings.Repeat("--:|", len(g.metrics())))
	for _, f := range g.figures {
		p.rows(b, f, g.metrics())
	}
}

// rows writes a figure, a row for each variant. The metric that matters is bold.
func (p page) rows(b *strings.Builder, f figure, metrics []string) {
	title := f.title
	for _, v := range f.variants(p.servers) {
		fmt.Fprintf(b, "| %s | %s |", title, v.name())
		title = ""
		for _, metric := range metrics {
			cell := p.cell(f, v, metric)
			if metric == f.metric && cell != "" {
				cell = "**" + cell + "**"
			}
			b.WriteString(" " + cell + " |")
		}
		b.WriteByte('\n')
	}
}

// cell returns a metric of a variant with its ratios.
func (p page) cell(f figure, v variant, metric string) string {
	values := p.report.values(f.key, v.name(), metric)
	if len(values) == 0 {
		return ""
	}
	var ratios []string
	if first := p.first(f); v.name() != first.name() {
		ratios = append(ratios, ratioText(rig.Ratio(values, p.report.values(f.key, first.name(), metric))))
	}
	if undivided := v.undivided(); v.shards > 1 && f.measuredWith(undivided) {
		ratios = append(ratios, ratioText(rig.Ratio(values, p.report.values(f.key, undivided.name(), metric))))
	}
	text := rig.Number(rig.Median(slices.Collect(maps.Values(values))))
	if len(ratios) > 0 {
		text += " (" + strings.Join(ratios, "; ") + ")"
	}
	return text
}

// first returns the variant that the others are compared with: of the first server, unless that is left out.
func (p page) first(f figure) variant { return f.variants(p.servers)[0] }

// comparisons writes the ratio of each figure that has a baseline to that baseline.
func (p page) comparisons(b *strings.Builder) {
	header := "\n## Comparisons between workloads\n\n| work | server | metric | baseline | ratio |\n|---|---|---|---|--:|\n"
	for _, g := range p.groups {
		for _, f := range g.figures {
			if f.baseline == "" {
				continue
			}
			for _, v := range f.variants(p.servers) {
				got := rig.Ratio(p.report.values(f.key, v.name(), f.metric), p.report.values(f.baseline, v.name(), f.metric))
				fmt.Fprintf(b, "%s| %s | %s | %s | %s | %s |\n", header, f.title, v.name(), f.metric, p.title(f.baseline), ratioText(got))
				header = ""
			}
		}
	}
}

// title returns the title of a figure that is measured, and else its key.
func (p page) title(key string) string {
	for _, g := range p.groups {
		for _, f := range g.figures {
			if f.key == key {
				return f.title
			}
		}
	}
	return key
}

// chart returns the chart of a figure's metric.
func (p page) chart(f figure) rig.Chart {
	c := rig.Chart{Title: f.title, Unit: f.metric + ", less is better"}
	if f.metric == rate {
		c.Unit = f.metric + ", more is better"
	}
	for _, v := range f.variants(p.servers) {
		c.Bars = append(c.Bars, p.pooledBars(f, v)...)
		values := slices.Collect(maps.Values(p.report.values(f.key, v.name(), f.metric)))
		if len(values) > 0 {
			c.Bars = append(c.Bars, rig.Bar{
				Label: v.name(), Middle: rig.Median(values), Least: slices.Min(values), Most: slices.Max(values), Baseline: len(c.Bars) == 0,
			})
		}
	}
	return c
}

// ratioText prints a ratio, or a question mark if there is none.
func ratioText(v float64) string {
	if math.IsNaN(v) {
		return "?"
	}
	return strconv.FormatFloat(v, 'f', 2, 64)
}
