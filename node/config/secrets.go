package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
	"github.com/latchkey-db/latchkey/internal/base/redact"
)

// tokenOption is the only setting whose value is a secret.
const tokenOption = "initial-cluster-token"

// noteEmptyTokenVariable records a token variable that is set but empty, as after a failed $(cat FILE).
func (p *parser) noteEmptyTokenVariable(environ []string) {
	for _, prefix := range envPrefixes {
		if name := envName(prefix, tokenOption); slices.Contains(environ, name+"=") {
			p.emptyToken = name
		}
	}
}

// checkToken rejects a blank token. It also rejects an empty variable or key that would leave the public default in effect.
func (p *parser) checkToken() error {
	setting, made := p.made[tokenOption]
	if !made {
		setting = p.emptyToken
	}
	if setting == "" || made && strings.TrimSpace(p.config.ClusterToken) != "" {
		return nil
	}
	return fmt.Errorf("%s is empty; set it to a long random token, or remove it. "+
		"To give an existing cluster a new token, also pass --change-cluster-token", setting)
}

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
	if short := bounded.Excerpt(masked); short != masked {
		masked, err = short, errors.New(bounded.Excerpt(redact.URLs(err.Error()))) // a parser's error repeats the value
	}
	return fmt.Errorf("invalid value %q for %s: %w", masked, setting, err)
}

// unexpected returns the error for an argument that is not a flag. After an empty shell variable or a stray space, the
// argument may be the value of a secret flag, so it is not quoted if such a flag is among the arguments before it.
func (p *parser) unexpected(arg string, before []string) error {
	secret := func(arg string) bool {
		flag, _, _ := strings.Cut(arg, "=")
		return strings.HasSuffix(flag, "-token") || strings.HasPrefix(strings.TrimLeft(flag, "-"), "discovery")
	}
	if slices.ContainsFunc(before, secret) {
		return fmt.Errorf("unexpected argument at position %d (not shown, because it may be a secret); "+
			"check the flags before it for a missing value", len(before)+1)
	}
	name, _, hasValue := strings.Cut(arg, "=")
	if hasValue && secret(name) {
		arg = name + "=" + redact.Mask
	}
	return fmt.Errorf("unexpected argument %q%s", redact.Setting(arg), p.flagHint(name))
}
