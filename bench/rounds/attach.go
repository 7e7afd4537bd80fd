package main

import (
	"errors"
	"strconv"
	"strings"
)

// attach adds a Latchkey node that another program runs, given as ADDRESS,PID,DATA-DIR.
func attach(r *running, text string) error {
	address, rest, _ := strings.Cut(text, ",")
	process, data, _ := strings.Cut(rest, ",")
	pid, err := strconv.Atoi(process)
	if err != nil || address == "" || data == "" {
		return errors.New("must be ADDRESS,PID,DATA-DIR")
	}
	r.endpoints, r.nodes = append(r.endpoints, address), append(r.nodes, node{name: address, pid: pid, data: data})
	return nil
}
