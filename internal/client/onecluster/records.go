package onecluster

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// silenceLimit is how long a cluster stays in the records after a survey has first missed it.
const silenceLimit = 10 * time.Minute

// ErrConflict is matched by every *ConflictError.
var ErrConflict = errors.New("onecluster: the endpoints belong to different clusters")

// ConflictError lists the clusters of a client's endpoints.
type ConflictError struct {
	// Clusters has a line for each cluster, with its ID and its addresses.
	Clusters []string
}

// Error implements error.
func (e *ConflictError) Error() string {
	return fmt.Sprintf("the endpoints belong to different clusters, and each can grant the same lock; list only one cluster's nodes (%s)",
		strings.Join(e.Clusters, "; "))
}

// Unwrap returns ErrConflict.
func (*ConflictError) Unwrap() error { return ErrConflict }

// records are the results of all surveys. The zero value is ready for use.
type records struct {
	// clusterOf has each address that has ever responded. The ID is "" if its server has named no cluster.
	clusterOf map[string]string
	clusters  map[string]*cluster
}

type cluster struct {
	// confirmed is set if a response has named the cluster since the latest survey began.
	confirmed bool
	// displaced is set if one of its addresses names another cluster by now, or no longer belongs to an endpoint.
	displaced bool
	// silentSince is the end of the first survey that has missed the cluster, or zero.
	silentSince time.Time
}

func (r *records) beginSurvey() {
	for _, c := range r.clusters {
		c.confirmed = false
	}
}

// confirm records that a cluster is alive.
func (r *records) confirm(id string) {
	if r.clusters == nil {
		r.clusters = make(map[string]*cluster)
	}
	if r.clusters[id] == nil {
		r.clusters[id] = new(cluster)
	}
	r.clusters[id].confirmed = true
}

// add records the response of an address. One without an ID, such as a proxy's error, keeps the earlier record.
func (r *records) add(address, id string) {
	if r.clusterOf == nil {
		r.clusterOf = make(map[string]string)
	}
	earlier := r.clusterOf[address]
	if id == "" {
		r.clusterOf[address] = earlier
		return
	}
	if earlier != id {
		r.displace(earlier)
	}
	r.clusterOf[address] = id
	r.confirm(id)
}

func (r *records) displace(id string) {
	if c := r.clusters[id]; c != nil {
		c.displaced = true
	}
}

// endSurvey forgets the clusters that were replaced or have long been silent. It reports whether an address has never responded.
func (r *records) endSurvey(listed listing, now time.Time) (incomplete bool) {
	for address, id := range r.clusterOf {
		if !listed.incomplete && !slices.Contains(listed.addresses, address) {
			r.displace(id)
			delete(r.clusterOf, address)
		}
	}
	for id, c := range r.clusters {
		switch {
		case c.confirmed:
			c.displaced, c.silentSince = false, time.Time{}
		case c.displaced, !c.silentSince.IsZero() && now.Sub(c.silentSince) >= silenceLimit:
			delete(r.clusters, id)
		case c.silentSince.IsZero():
			c.silentSince = now
		}
	}
	return listed.incomplete || slices.ContainsFunc(listed.addresses, func(address string) bool {
		_, responded := r.clusterOf[address]
		return !responded
	})
}

func (r *records) conflicting() bool { return len(r.clusters) > 1 }

// only returns the cluster of records without a conflict, or "".
func (r *records) only() string {
	for id := range r.clusters {
		return id
	}
	return ""
}

// onlyDisplacedConflict reports whether the end of the survey resolves the conflict, unless a further response arrives.
func (r *records) onlyDisplacedConflict() bool {
	remaining := 0
	for _, c := range r.clusters {
		if c.confirmed || !c.displaced {
			remaining++
		}
	}
	return r.conflicting() && remaining <= 1
}

func (r *records) conflict() *ConflictError {
	e := new(ConflictError)
	addresses := slices.Sorted(maps.Keys(r.clusterOf))
	for _, id := range slices.Sorted(maps.Keys(r.clusters)) {
		own := slices.DeleteFunc(slices.Clone(addresses), func(address string) bool { return r.clusterOf[address] != id })
		if len(own) == 0 {
			own = []string{"an earlier response"}
		}
		e.Clusters = append(e.Clusters, fmt.Sprintf("cluster %s: %s", id, strings.Join(own, ", ")))
	}
	return e
}
