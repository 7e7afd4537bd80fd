package config

import (
	"encoding/json"
	"fmt"
	"os"
	"strconv"

	"go.yaml.in/yaml/v3"

	"github.com/latchkey-db/latchkey/internal/datadir"
)

// checkConvertedDir keeps a node from starting empty beside its data. etcd and releases up to 1.3 read a name or a
// data-dir such as 010 or no as a number or a Boolean, and named the directory after that value.
func (c *Config) checkConvertedDir(top map[string]entry) error {
	key, dir, suffixes := "data-dir", c.DataDir, []string{""}
	if dir == "" {
		key, dir, suffixes = "name", c.Name+".latchkey", []string{".latchkey", ".etcd"}
	}
	e, given := top[key]
	if !given {
		return nil
	}
	n := resolved(e.value)
	old := converted(n)
	if old == n.Value || datadir.HasNode(dir) {
		return nil
	}
	for _, suffix := range suffixes {
		if _, err := os.Stat(old + suffix); err == nil {
			return fmt.Errorf("%s: %s used to be read as %s, and the data directory %s exists; write %[1]s: %[3]q to keep using it", key, n.Value, old, old+suffix)
		}
	}
	return nil
}

// converted returns the text of the number or Boolean that YAML 1.1 reads in a scalar, or else the scalar's own text.
func converted(n *yaml.Node) string {
	var (
		on    bool
		whole int64
		f     float64
	)
	switch {
	case n.Style != 0 || isNull(n):
	case n.Decode(&on) == nil:
		return strconv.FormatBool(on)
	case n.Tag == "!!int" && n.Decode(&whole) == nil:
		return strconv.FormatInt(whole, 10)
	case n.Tag == "!!float" && n.Decode(&f) == nil:
		if text, err := json.Marshal(f); err == nil {
			return string(text)
		}
	}
	return n.Value
}
