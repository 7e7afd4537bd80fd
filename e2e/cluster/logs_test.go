//go:build integration

package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A store with a schema can load all that a cluster prints during its start, a failover, a restart and its stop.
func TestJSONLogsHaveOneSchema(t *testing.T) {
	c := newCluster(t, 2, nil, "--log-format=json", "--log-level=debug")
	leader := c.leader()
	dead := c.Nodes[leader]
	c.must(dead.Kill())
	c.until("a write succeeds", func(ctx context.Context) error {
		_, err := c.clients[(leader+1)%3].Put(ctx, "a", "")
		return err
	})
	logOf := func(name string) string {
		text, err := os.ReadFile(filepath.Join(c.dir, name+".log"))
		c.must(err)
		return string(text)
	}
	c.until("a survivor names the dead node", func(context.Context) error {
		if want := `"msg":"peer is unreachable","node":{"name":"` + dead.Name + `"`; !strings.Contains(logOf(c.Nodes[(leader+1)%3].Name), want) {
			return fmt.Errorf("no record has %s", want)
		}
		return nil
	})
	c.must(dead.Launch())
	c.healthy()
	for _, n := range c.Nodes {
		_, err := n.Terminate()
		c.must(err)
	}

	types := make(schema)
	for _, n := range c.Nodes {
		for line := range strings.Lines(logOf(n.Name)) {
			if err := types.add("", json.NewDecoder(strings.NewReader(line))); err != nil {
				t.Errorf("%v: %s", err, line)
			}
			if strings.Contains(line, `"node":{"id"`) {
				t.Errorf("a peer has no name: %s", line)
			}
			if strings.Contains(line, `"peer stream broke"`) && !strings.Contains(line, `"level":"DEBUG"`) {
				t.Errorf("a reconnection is above the debug level: %s", line)
			}
		}
	}
	if types[".node.name"] != "string" || types[".term"] != "float64" {
		t.Errorf("the logs lack names or terms: %v", types)
	}
}

// schema has the type of each path in JSON values.
type schema map[string]string

// plainKey matches a column name. jsonlog appends _text to the key of a value that does not fit.
var plainKey = regexp.MustCompile(`^[a-z][a-z0-9_]*$`)

// add reads a value, and fails unless it agrees with the earlier ones. It reads tokens, because a map would hide duplicate keys.
func (s schema) add(path string, d *json.Decoder) error {
	token, err := d.Token()
	if err != nil {
		return err
	}
	kind := fmt.Sprintf("%T", token)
	opening, nested := token.(json.Delim)
	if nested {
		kind = opening.String()
	}
	if n, ok := token.(float64); ok && n >= 1<<53 {
		return fmt.Errorf("%s loses precision", path)
	}
	if earlier, ok := s[path]; ok && earlier != kind {
		return fmt.Errorf("%s is %s and %s", path, earlier, kind)
	}
	s[path] = kind
	if !nested {
		return nil
	}
	seen := make(map[string]bool)
	for d.More() {
		key := "[]"
		if opening == '{' {
			if token, err = d.Token(); err != nil {
				return err
			}
			key = fmt.Sprint(token)
			if seen[key] || !plainKey.MatchString(key) || strings.HasSuffix(key, "_text") {
				return fmt.Errorf("the key %q repeats, is not plain, or has a value of the wrong type", key)
			}
			seen[key] = true
		}
		if err := s.add(path+"."+key, d); err != nil {
			return err
		}
	}
	_, err = d.Token()
	return err
}
