package main

import (
	"strings"
	"testing"
)

func TestSlowest(t *testing.T) {
	const events = `go: warning
{"Action":"pass","Package":"p","Test":"TestQuick","Elapsed":0.5}
{"Action":"pass","Package":"p","Test":"TestParallel/a","Elapsed":12}
{"Action":"pass","Package":"p","Test":"TestParallel/b","Elapsed":9}
{"Action":"pass","Package":"p","Test":"TestParallel","Elapsed":0}
{"Action":"pass","Package":"p","Elapsed":99}
{"Action":"fail","Package":"q","Test":"TestQuick","Elapsed":30.25}`
	const want = "   30.2 s  q TestQuick\n   12.0 s  p TestParallel\n"
	var b strings.Builder
	if err := slowest(strings.NewReader(events), &b, 2); err != nil || b.String() != want {
		t.Errorf("slowest = %v\ngot:\n%s\nwant:\n%s", err, b.String(), want)
	}
	if err := slowest(strings.NewReader(""), &b, 2); err != nil || b.String() != want {
		t.Errorf("without events: %v, %q", err, b.String())
	}
}
