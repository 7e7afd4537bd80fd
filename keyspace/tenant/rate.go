package tenant

import (
	"maps"
	"slices"
	"time"
)

// demandLife is how long the demand of a silent node counts.
const demandLife = 2 * time.Second

// bucket is a token bucket for one gateway's share of a write rate. A token is one put.
type bucket struct {
	// share is in tokens per second; 0 means no limit. The bucket holds one second's worth, and at least one.
	share float64
	// tokens is negative after a transaction with more puts than there were tokens.
	tokens float64
	filled time.Time
	// asked counts the puts of the current interval, and demand is their smoothed rate per second.
	asked  int64
	demand float64
	// peers holds the demand at the other nodes.
	peers map[uint64]peerDemand
}

type peerDemand struct {
	rate  float64
	heard time.Time
}

// wait returns the time until the bucket has a token.
func (b *bucket) wait() time.Duration {
	if b.share == 0 {
		return 0
	}
	now := time.Now()
	b.tokens, b.filled = min(b.tokens+now.Sub(b.filled).Seconds()*b.share, max(b.share, 1)), now
	return time.Duration(max(1-b.tokens, 0) / b.share * float64(time.Second))
}

// endInterval updates the demand.
func (b *bucket) endInterval() {
	b.demand, b.asked = (b.demand+float64(b.asked)/interval.Seconds())/2, 0
	if b.demand < 0.01 {
		b.demand = 0
	}
	maps.DeleteFunc(b.peers, func(_ uint64, d peerDemand) bool { return time.Since(d.heard) > demandLife })
}

// divide sets the share to the max-min fair part of a limit that this gateway would get with unlimited demand.
func (b *bucket) divide(limit int64) {
	var others []float64
	for _, d := range b.peers {
		others = append(others, d.rate)
	}
	slices.Sort(others)
	left := float64(limit)
	for i, demand := range others {
		left -= min(demand, left/float64(len(others)-i+1))
	}
	if b.share == 0 {
		b.tokens, b.filled = max(left, 1), time.Now()
	}
	b.share = left
}

// total returns the demand at all nodes.
func (b *bucket) total() float64 {
	sum := b.demand
	for _, d := range b.peers {
		sum += d.rate
	}
	return sum
}
