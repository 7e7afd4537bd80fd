package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/internal/redact"
)

// invalidValue returns the error for a value that parse rejected with err. Parsers quote parts of their
// input, so if the value may hold a secret, the reason comes from parsing the masked value.
func invalidValue(setting, value string, err error, parse func(string) error) error {
	masked := redact.Setting(value)
	if flag, _, ok := strings.Cut(value, "="); ok && strings.HasPrefix(flag, "-") {
		masked = flag + "=" + redact.Mask // the value is missing, and the next flag took its place
	}
	if masked != value {
		if err = parse(masked); err == nil {
			err = errors.New("the credentials in a URL are malformed; remove them")
		}
	}
	return fmt.Errorf("invalid value %q for %s: %w", masked, setting, err)
}

// unexpected returns the error for an argument that is not a flag; the first position is 1. After an empty
// shell variable or a stray space, the argument may be a token, so it is quoted only if it is clearly not one.
func (p *parser) unexpected(arg string, position int) error {
	name, _, hasValue := strings.Cut(arg, "=")
	hint := p.flagHint(name)
	if position > 1 && hint == "" && !slices.Contains([]string{"", "-", "--", "true", "false"}, arg) {
		return fmt.Errorf("unexpected argument at position %d (not shown, because it may be a secret); check the flags before it for a missing value", position)
	}
	if hasValue {
		name += "=" + redact.Mask
	}
	return fmt.Errorf("unexpected argument %q%s", name, hint)
}
