package config

import (
	"errors"
	"fmt"

	"go.yaml.in/yaml/v2"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
)

// Limits of a configuration file. Each unknown key is compared with every setting to find a misspelling, which is slow.
const (
	maxFileKeys = 1024
	// maxKeyBytes bounds a key together with the sections around it.
	maxKeyBytes = 1024
)

// extent measures the documents of a file with their aliases expanded. A small file can repeat a long value many times.
type extent struct{ keys, bytes int }

// checkExtent rejects a file that would be expensive to convert. It leaves syntax errors to the conversion.
func checkExtent(file []byte) error {
	var document any
	_ = yaml.Unmarshal(file, &document)
	return new(extent).add(document, 0)
}

// add counts a value whose key has keyBytes.
func (e *extent) add(value any, keyBytes int) error {
	e.bytes++
	switch v := value.(type) {
	case string:
		e.bytes += len(v)
	case []any:
		for _, element := range v {
			if err := e.add(element, keyBytes); err != nil {
				return err
			}
		}
	case map[any]any:
		for key, inner := range v {
			if err := e.addSetting(key, inner, keyBytes); err != nil {
				return err
			}
		}
	case yaml.MapSlice:
		for _, item := range v {
			if err := e.addSetting(item.Key, item.Value, keyBytes); err != nil {
				return err
			}
		}
	}
	switch {
	case e.keys > maxFileKeys:
		return fmt.Errorf("it has more than %d keys; remove those that are not settings", maxFileKeys)
	case keyBytes > maxKeyBytes:
		return fmt.Errorf("a key is longer than %d bytes; remove it", maxKeyBytes)
	case e.bytes > bounded.Settings:
		return errors.New("its aliases expand to more than 1 MiB; remove them")
	}
	return nil
}

// addSetting counts a key and its value in a section whose key has sectionBytes.
func (e *extent) addSetting(key, value any, sectionBytes int) error {
	e.keys++
	if err := e.add(key, sectionBytes); err != nil {
		return err
	}
	return e.add(value, sectionBytes+len(fmt.Sprint(key)))
}
