package rig

import (
	"encoding/xml"
	"errors"
	"io"
	"math"
	"strings"
	"testing"
	"time"
)

func TestMedian(t *testing.T) {
	for _, c := range []struct {
		values []float64
		want   float64
	}{
		{[]float64{3}, 3},
		{[]float64{9, 1, 5}, 5},
		{[]float64{4, 1, 3, 2}, 2},
	} {
		if got := Median(c.values); got != c.want {
			t.Errorf("Median(%v) = %v, want %v", c.values, got, c.want)
		}
	}
	if got := Median(nil); !math.IsNaN(got) {
		t.Errorf("median of nothing = %v", got)
	}
}

// TestRatioIsOfTheSameRound has a machine that is twice as slow in each round as before:
// the ratio of the medians would say 2, that of each round says 0.5 or 1.
func TestRatioIsOfTheSameRound(t *testing.T) {
	of := map[int]float64{0: 1, 1: 2, 2: 4, 3: 100}
	to := map[int]float64{0: 2, 1: 4, 2: 4, 4: 1}
	if got := Ratio(of, to); got != 0.5 {
		t.Errorf("ratio = %v, want 0.5", got)
	}
	if got := Ratio(of, map[int]float64{0: 0, 7: 1}); !math.IsNaN(got) {
		t.Errorf("ratio without a base = %v", got)
	}
}

func TestNumber(t *testing.T) {
	for v, want := range map[float64]string{0: "0.000", 0.9876: "0.988", 9.9: "9.900", 12.346: "12.35", 999.99: "1000.0", 12345.6: "12346"} {
		if got := Number(v); got != want {
			t.Errorf("Number(%v) = %s, want %s", v, got, want)
		}
	}
}

func TestChart(t *testing.T) {
	c := Chart{Title: "put <1> & more", Unit: "ms", Bars: []Bar{{"etcd", 2, 1, 4, true}, {"latchkey", 4, 3, 8, false}}}
	text := c.SVG()
	wellFormed(t, text)
	// The longest line, to 8, takes the 480 pixels that there are.
	for _, want := range []string{"put &lt;1&gt; &amp; more", `width="120.0"`, `width="240.0"`, "M220.0 65H400.0", "M340.0 93H640.0", ">2.000<", ">4.000<"} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
	wellFormed(t, Chart{Title: "nothing"}.SVG())
	zero := Chart{Bars: []Bar{{Label: "none"}}}.SVG()
	wellFormed(t, zero)
	if strings.Contains(zero, "NaN") || strings.Contains(zero, "Inf") {
		t.Errorf("zeros are drawn as\n%s", zero)
	}
}

func wellFormed(t *testing.T, text string) {
	t.Helper()
	for d := xml.NewDecoder(strings.NewReader(text)); ; {
		if _, err := d.Token(); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			t.Fatalf("%v in\n%s", err, text)
		}
	}
}

func TestParseResult(t *testing.T) {
	r, err := parseResult("work=put clients=8 ops=4500 ops/s=1500 p50=980µs p99=1.25s max=2s client-cpu/op=7ns\n")
	if err != nil {
		t.Fatal(err)
	}
	if r != (Result{Ops: 4500, Rate: 1500, P50: 980 * time.Microsecond, P99: 1250 * time.Millisecond, ClientCPU: 7}) {
		t.Errorf("parsed %+v", r)
	}
	for _, text := range []string{"", "measuring", "ops=1 ops/s=1 p50=soon p99=1s max=1s client-cpu/op=1s"} {
		if _, err := parseResult(text); err == nil {
			t.Errorf("parsed %q", text)
		}
	}
}

func TestHistogramIsPreciseAndBounded(t *testing.T) {
	var h Histogram
	for i := range 100_001 {
		h.Add(time.Duration(i) * time.Millisecond)
	}
	if got := h.Quantile(0.99); got < 99*time.Second || got > 99100*time.Millisecond || len(h.buckets) > 20_000 {
		t.Errorf("p99 is %v, with %d buckets", got, len(h.buckets))
	}
}

func TestParseTicks(t *testing.T) {
	if all, idle, stolen := parseTicks("cpu  1 2 3 4 5 6 7 8 100 200\ncpu0 1 2"); all != 36 || idle != 9 || stolen != 8 {
		t.Errorf("of %d ticks, %d were idle and %d stolen, want 36, 9 and 8", all, idle, stolen)
	}
}
