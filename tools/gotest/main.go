// Gotest reads what "go test -json" writes and prints what "go test" alone would
// have printed. It fails when a test failed, when one was skipped, and when no
// package passed at all.
//
//	go test -json ./... | gotest
//
// With -slowest it lists the tests that took longest instead.
//
//	gotest -slowest 20 <events.json
package main

import (
	"flag"
	"fmt"
	"os"
)

func main() {
	n := flag.Int("slowest", 0, "list this many of the slowest tests instead of the results")
	flag.Parse()
	ok := true
	var err error
	if *n > 0 {
		err = slowest(os.Stdin, os.Stdout, *n)
	} else {
		ok, err = report(os.Stdin, os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "gotest:", err)
	}
	if !ok || err != nil {
		os.Exit(1)
	}
}
