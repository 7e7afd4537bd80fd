// Package replicas owns a node's replicas of the data shards. It starts, stops and wipes them as the
// system shard's records say, and publishes the layout by which the node routes requests.
//
// Real nodes and the simulator share this package. See docs/design/resharding.md.
package replicas
