package releases

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protojson"
)

// Cluster is an unpacked archive. Its fields are those of expected.json.
type Cluster struct {
	// Flags are the flags of all nodes, apart from names, directories and addresses.
	Flags []string `json:"flags"`
	// PeerURLs has the recorded peer URL of each node.
	PeerURLs []string `json:"peer_urls"`
	// Keys are the current keys, and PastKeys those at the compaction revision, PastRevision.
	Keys         Keys  `json:"kvs"`
	PastRevision int64 `json:"past_revision,string"`
	PastKeys     Keys  `json:"past_kvs"`
	// Leases are decimal lease IDs.
	Leases []string `json:"leases"`
	Users  []string `json:"users"`
	// Members has the name and the decimal ID of each member.
	Members [][2]string `json:"members"`
	// Quotas has the prefix (a string) and the key limit (a float64) of each tenant quota.
	Quotas [][2]any `json:"quotas"`
	// Acknowledged has the last value that each writer's transactions were acknowledged with before a kill.
	Acknowledged map[string]int `json:"acknowledged"`
	// Granted are the decimal IDs of all leases before a kill, and Revoked those whose revocation was acknowledged.
	Granted []string `json:"granted"`
	Revoked []string `json:"revoked"`

	dir string
}

// Keys is a list of keys that decodes from the JSON gateway's format.
type Keys []*mvccpb.KeyValue

// UnmarshalJSON implements json.Unmarshaler.
func (k *Keys) UnmarshalJSON(b []byte) error {
	var list []json.RawMessage
	if err := json.Unmarshal(b, &list); err != nil {
		return err
	}
	for _, text := range list {
		kv := new(mvccpb.KeyValue)
		if err := protojson.Unmarshal(text, kv); err != nil {
			return err
		}
		*k = append(*k, kv)
	}
	return nil
}

func nodeName(i int) string { return fmt.Sprint("n", i+1) }

// DataDir returns the data directory of node i, counted from 0.
func (c *Cluster) DataDir(i int) string { return filepath.Join(c.dir, nodeName(i)) }

// Backup returns the path of the archive's backup.
func (c *Cluster) Backup() string { return filepath.Join(c.dir, "backup.db") }

// Args returns the flags with which node i was started, without its client URLs and --listen-peer-urls.
func (c *Cluster) Args(i int) []string {
	var members []string
	for j, url := range c.PeerURLs {
		members = append(members, nodeName(j)+"="+url)
	}
	return append([]string{
		"--name", nodeName(i), "--data-dir", c.DataDir(i),
		"--initial-advertise-peer-urls", c.PeerURLs[i], "--initial-cluster", strings.Join(members, ","),
	}, c.Flags...)
}
