package main

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// scale is the factor between a row's two sizes.
const scale = 10

// A fixture names a cluster that rows share. They run on it in the order of their definitions.
type fixture string

const (
	emptyStore   fixture = "empty"
	largeCalls   fixture = "large calls"
	filledStore  fixture = "filled"
	manyVersions fixture = "versions"
	manyLeases   fixture = "leases"
	manyLocks    fixture = "locks"
	manyShards   fixture = "shards"
	withAuth     fixture = "auth"
	membership   fixture = "membership"
)

// A dimension is the quantity that differs between a row's two sizes.
type dimension struct {
	unit string
	// small is the small size. If it is 0, the small size is -size divided by divisor.
	small, divisor int
}

var (
	byKeys   = dimension{unit: "keys", divisor: 1}
	byLocks  = dimension{unit: "locks", divisor: 10}
	byShards = dimension{unit: "shards", small: 16}
)

// row is one call through one interface.
type row struct {
	name    string
	fixture fixture
	// by is zero for a row with one size.
	by dimension
	// via is the interface. also lists further ones, which allRows turns into rows of their own.
	via  via
	also []via
	// own is set if etcd lacks the call.
	own bool
	// once is set for a call that is too large to repeat within a round. It gets no warm-up.
	once bool
	run  func(*trial)
}

// size returns the row's size at a factor of 1 or scale, and 0 if it has only one.
func (r row) size(keys, factor int) int {
	if r.by.divisor > 0 {
		return keys / r.by.divisor * factor
	}
	return r.by.small * factor
}

// on returns rows with their fixture set.
func on(f fixture, rows ...row) []row {
	for i := range rows {
		rows[i].fixture = f
	}
	return rows
}

func allRows() (rows []row) {
	for _, r := range slices.Concat(kvRows(), watchRows(), leaseRows(), recipeRows(), lockRows(), adminRows(), authRows(), storeRows()) {
		rows = append(rows, r)
		for _, v := range r.also {
			other := r
			other.name, other.via = r.name+"."+string(v), v
			rows = append(rows, other)
		}
	}
	return rows
}

// choose returns the rows that match any of the comma-separated patterns.
func choose(rows []row, patterns string) ([]row, error) {
	chosen := map[string]bool{}
	for pattern := range strings.SplitSeq(patterns, ",") {
		var names []string
		found := false
		for _, r := range rows {
			names = append(names, r.name)
			if ok, _ := path.Match(pattern, r.name); ok { // a malformed pattern matches nothing
				chosen[r.name], found = true, true
			}
		}
		if !found {
			return nil, fmt.Errorf("no row matches %q; the rows are: %s", pattern, strings.Join(names, " "))
		}
	}
	return slices.DeleteFunc(slices.Clone(rows), func(r row) bool { return !chosen[r.name] }), nil
}

// session is the rows that run on one set of new clusters.
type session struct {
	fixture fixture
	factor  int
	rows    []row
}

func sessionsOf(rows []row) (sessions []session) {
	for _, r := range rows {
		factors := []int{1, scale}
		if r.by == (dimension{}) {
			factors = factors[:1]
		}
		for _, factor := range factors {
			i := slices.IndexFunc(sessions, func(s session) bool { return s.fixture == r.fixture && s.factor == factor })
			if i < 0 {
				i = len(sessions)
				sessions = append(sessions, session{fixture: r.fixture, factor: factor})
			}
			sessions[i].rows = append(sessions[i].rows, r)
		}
	}
	return sessions
}
