//go:build integration && clients

package contract

import (
	"strconv"
	"strings"
	"time"
)

// workerArgs are the arguments of a worker that is written in Go.
type workerArgs struct {
	mode, name, id string
	endpoints      []string
	ttl            time.Duration
	options        map[string]string
}

func parseWorkerArgs(args []string) (a workerArgs, err error) {
	a = workerArgs{mode: args[0], endpoints: strings.Split(args[1], ","), name: args[2], id: args[4], options: make(map[string]string)}
	for _, option := range args[5:] {
		name, value, _ := strings.Cut(option, "=")
		a.options[name] = value
	}
	a.ttl, err = time.ParseDuration(args[3] + "s")
	return a, err
}

func (a *workerArgs) duration(option string) time.Duration {
	ms, _ := strconv.Atoi(a.options[option])
	return time.Duration(ms) * time.Millisecond
}
