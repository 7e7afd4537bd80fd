package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// fixedLoad has the options of -rates.
type fixedLoad struct {
	rates []int
	// share is this process's part of the plan, counted from 1.
	share int
	plan  rig.Plan
	start time.Time
	out   string
}

func (l *fixedLoad) register(f *flag.FlagSet) {
	l.share, l.plan.Shares = 1, 1
	f.Func("rates", "comma-separated `rates` of lock cycles per second to measure in an open loop", func(text string) (err error) {
		l.rates, err = rig.Integers(text)
		return err
	})
	f.Func("share", "run share `I/N` of -rates, -clients and -conns, such as 1/4", func(text string) error {
		i, n, _ := strings.Cut(text, "/")
		var errI, errN error
		l.share, errI = strconv.Atoi(i)
		l.plan.Shares, errN = strconv.Atoi(n)
		if errI != nil || errN != nil || l.share < 1 || l.share > l.plan.Shares {
			return errors.New("must be I/N, with I from 1 to N")
		}
		return nil
	})
	f.Func("start", "`time` at which the warm-up of -rates starts, in RFC 3339 format", func(text string) (err error) {
		l.start, err = time.Parse(time.RFC3339, text)
		return err
	})
	f.StringVar(&l.out, "out", "", "`file` to write the histograms of -rates to")
}

// ownShare checks the options of -rates, records the plan, and reduces the clients and connections to this process's share.
func (o options) ownShare() (options, error) {
	n := o.plan.Shares
	switch {
	case o.rates == nil && (n > 1 || o.out != "" || !o.start.IsZero()):
		return o, errors.New("-share, -start and -out need -rates")
	case o.rates != nil && (o.every > 0 || o.warmup < 0):
		return o, errors.New("-rates excludes -every and a negative -warmup")
	case o.rates != nil && o.store == "http" && (o.tls != nil || o.user != ""):
		return o, errors.New("TLS and -user need -store etcd, grpc or client")
	case len(o.rates) > 1 && !o.start.IsZero():
		return o, errors.New("-start needs a single rate")
	case n > 1 && (o.start.IsZero() || o.out == ""):
		return o, errors.New("-share needs -start and -out")
	case n > 1 && o.pids != nil:
		return o, errors.New("-share excludes -pid: read the CPU time from the servers' metrics")
	case n > min(o.clients, o.conns):
		return o, errors.New("-clients and -conns are totals, and must be at least the number of shares")
	}
	o.plan = rig.Plan{
		Shares: n, Start: o.start.UTC().Format(time.RFC3339Nano), Endpoints: strings.Join(slices.Sorted(slices.Values(o.endpoints)), ","),
		Store: o.store, Clients: o.clients, Conns: o.conns, Warmup: o.warmup, Length: o.duration, TLS: o.tls != nil, Login: o.user != "",
	}
	o.clients, o.conns = (o.clients+n-o.share)/n, (o.conns+n-o.share)/n
	return o, nil
}

// merge prints the result of one load from the files of all its shares.
func merge(args []string, out io.Writer) error {
	f := flag.NewFlagSet("bench merge", flag.ContinueOnError)
	f.SetOutput(out)
	f.Usage = func() {
		_, _ = fmt.Fprintln(out, "Usage: bench merge FILE...\n\nCombine the -out files of all shares of one load, and print the result.")
	}
	if err := f.Parse(args); err != nil {
		return err
	}
	paths := f.Args()
	if len(paths) == 0 {
		return errors.New("merge needs the file of each share")
	}
	var sum rig.Record
	seen := make(map[int]string)
	for i, path := range paths {
		r, err := rig.ReadRecord(path)
		switch {
		case err != nil:
			return err
		case i == 0:
			sum = r
		case r.Plan != sum.Plan:
			return fmt.Errorf("%s and %s are from different runs: %+v and %+v", paths[0], path, sum.Plan, r.Plan)
		case !slices.EqualFunc(r.Trials, sum.Trials, func(a, b rig.Trial) bool { return a.Rate == b.Rate }):
			return fmt.Errorf("%s and %s have different rates", paths[0], path)
		case seen[r.Share] != "":
			return fmt.Errorf("%s and %s are both share %d", seen[r.Share], path, r.Share)
		default:
			for j, t := range r.Trials {
				longest := max(sum.Trials[j].Elapsed, t.Elapsed) // the shares ran concurrently
				sum.Trials[j].Add(t)
				sum.Trials[j].Elapsed = longest
			}
		}
		seen[r.Share] = path
	}
	for i := range sum.Plan.Shares {
		if seen[i+1] == "" {
			return fmt.Errorf("the file of share %d/%d is missing", i+1, sum.Plan.Shares)
		}
	}
	lines := []string{rig.TrialColumns, rig.TrialAlignment}
	for _, t := range sum.Trials {
		lines = append(lines, t.Row())
	}
	_, err := fmt.Fprintln(out, strings.Join(lines, "\n"))
	return err
}
