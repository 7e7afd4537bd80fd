package rig

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Result is the outcome of one run of command bench.
type Result struct {
	// Ops counts the operations after the warm-up, and Rate is their number per second.
	Ops, Rate float64
	P50, P99  time.Duration
	// ClientCPU is the CPU time of bench per operation.
	ClientCPU time.Duration
}

// WindowLine is the format in which bench prints the end of a window, in seconds, and its rate.
const WindowLine = "window end=%ds ops/s=%d\n"

// Drive runs driver, a binary of command bench. It calls measuring when the warm-up ends, and progress, unless it is nil,
// with every other line of output.
func Drive(ctx context.Context, driver string, args []string, measuring func() error, progress func(line string) error) (Result, error) {
	cmd := exec.CommandContext(ctx, driver, args...)
	out, err := cmd.StdoutPipe()
	if err != nil {
		return Result{}, err
	}
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	if err := cmd.Start(); err != nil {
		return Result{}, err
	}
	var last string
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		last = lines.Text()
		if last == "measuring" {
			err = errors.Join(err, measuring())
		} else if progress != nil {
			err = errors.Join(err, progress(last))
		}
	}
	if failed := cmd.Wait(); failed != nil {
		return Result{}, fmt.Errorf("bench: %w: %s", failed, bytes.TrimSpace(stderr.Bytes()))
	}
	if err = errors.Join(err, lines.Err()); err != nil {
		return Result{}, err
	}
	return parseResult(last)
}

// resultLine is the last line that bench prints.
var resultLine = regexp.MustCompile(`ops=(\d+) ops/s=(\d+) p50=(\S+) p99=(\S+) max=\S+ client-cpu/op=(\S+)`)

func parseResult(text string) (r Result, _ error) {
	m := resultLine.FindStringSubmatch(text)
	if m == nil {
		return r, fmt.Errorf("bench printed %q", text)
	}
	var errs [5]error
	r.Ops, errs[0] = strconv.ParseFloat(m[1], 64)
	r.Rate, errs[1] = strconv.ParseFloat(m[2], 64)
	r.P50, errs[2] = time.ParseDuration(m[3])
	r.P99, errs[3] = time.ParseDuration(m[4])
	r.ClientCPU, errs[4] = time.ParseDuration(m[5])
	return r, errors.Join(errs[:]...)
}

// Splits returns the value of --initial-splits that divides the keys of command bench evenly.
func Splits(shards int) string {
	var keys []string
	for i := 1; i < shards; i++ {
		keys = append(keys, fmt.Sprintf("bench/%02x/", i*256/shards))
	}
	return strings.Join(keys, ",")
}

// Spread reports whether all shards have leaders, evenly spread over the nodes. led has the number of shards that each node leads.
func Spread(led []int, shards int) bool {
	sum, least, most := 0, shards, 0
	for _, n := range led {
		sum += n
		least, most = min(least, n), max(most, n)
	}
	return sum == shards && most-least <= 1
}
