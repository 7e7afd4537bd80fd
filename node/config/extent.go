package config

import (
	"errors"
	"fmt"

	"go.yaml.in/yaml/v3"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
)

// Limits of a configuration file. Each unknown key is compared with every setting to find a misspelling, which is slow.
const (
	maxFileKeys = 1024
	// maxKeyBytes bounds a key together with the sections around it.
	maxKeyBytes = 1024
	// maxDepth also ends an alias that refers to a collection around itself.
	maxDepth = 64
)

// extent measures the documents of a file with their aliases expanded. A small file can repeat a long value many times.
type extent struct {
	keys, bytes int
	// aliased receives the nodes to which an alias refers.
	aliased map[*yaml.Node]bool
}

// add counts a node whose key has keyBytes, and fails if the file exceeds a limit.
func (e *extent) add(n *yaml.Node, keyBytes, depth int) error {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
		e.aliased[n] = true
	}
	e.bytes += 1 + len(n.Value)
	if n.Kind == yaml.MappingNode {
		e.keys += len(n.Content) / 2
	}
	switch {
	case e.keys > maxFileKeys:
		return fmt.Errorf("it has more than %d keys; remove those that are not settings", maxFileKeys)
	case keyBytes > maxKeyBytes:
		return fmt.Errorf("a key is longer than %d bytes; remove it", maxKeyBytes)
	case e.bytes > bounded.Settings:
		return errors.New("its aliases expand to more than 1 MiB; remove them")
	case depth > maxDepth:
		return fmt.Errorf("line %d is nested more than %d levels deep; remove it", n.Line, maxDepth)
	}
	for i, inner := range n.Content {
		innerBytes := keyBytes
		if n.Kind == yaml.MappingNode && i%2 == 1 {
			innerBytes += len(resolved(n.Content[i-1]).Value)
		}
		if err := e.add(inner, innerBytes, depth+1); err != nil {
			return err
		}
	}
	return nil
}
