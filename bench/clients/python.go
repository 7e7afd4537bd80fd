package main

import (
	"context"
	_ "embed"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"
)

//go:embed cycles.py
var cyclesProgram string

// ways are the functions of cycles.py that use the client.
var ways = []string{"sync_acquire", "sync_with", "sync_decorator", "async_acquire", "async_with", "async_decorator"}

func (o options) pythonTrials(endpoint string) []trial {
	cycles := func(source, way string) func(context.Context) (time.Duration, error) {
		return func(ctx context.Context) (time.Duration, error) {
			cmd := exec.CommandContext(ctx, o.python, "-B", "-c", cyclesProgram, strings.TrimPrefix(endpoint, "http://"), way, strconv.Itoa(o.cycles))
			cmd.Env = append(os.Environ(), "PYTHONPATH="+source)
			cmd.Stderr = os.Stderr
			text, err := cmd.Output()
			if err != nil {
				return 0, err
			}
			return time.ParseDuration(strings.TrimSpace(string(text)))
		}
	}
	trials := []trial{{"http.client", cycles(o.sources[0].path, "bare")}}
	for _, way := range ways {
		for _, source := range o.sources {
			trials = append(trials, trial{way + " " + source.name, cycles(source.path, way)})
		}
	}
	return trials
}
