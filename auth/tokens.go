package auth

import (
	"context"
	"fmt"
	"strings"
)

// Login replicates a token whose secret is prefix, so that all nodes accept it. The user's password
// must have been verified.
type Login func(ctx context.Context, user, prefix string) (token string, err error)

// Tokens issues tokens and identifies their users. Its methods may be called from any goroutine.
type Tokens interface {
	// Issue returns a token for a user whose password was valid at revision.
	Issue(ctx context.Context, user string, revision uint64, login Login) (token string, err error)
	// Identify returns the user of a valid token. The identity has the given revision, unless the
	// token contains the revision at which it was issued.
	Identify(token string, revision uint64) (id Identity, ok bool)
}

// NewTokens returns the token provider for a description in etcd's format: "simple", or "jwt" with
// its options. With an empty description, no tokens are issued. Errors wrap ErrOptions. ignored
// lists the unknown options.
func NewTokens(description string) (t Tokens, ignored []string, err error) {
	kind, options, err := parseOptions(description)
	if err != nil {
		return nil, nil, err
	}
	switch kind {
	case "":
		return none{}, nil, nil
	case "simple":
		return Simple{}, nil, nil
	case "jwt":
		return newSigned(options)
	default:
		return nil, nil, fmt.Errorf("%w: the token type must be simple or jwt", ErrOptions)
	}
}

// parseOptions parses "kind,name=value,...". Its errors do not quote the description, which may be
// a misplaced secret.
func parseOptions(description string) (kind string, options map[string]string, err error) {
	kind, rest, more := strings.Cut(description, ",")
	options = make(map[string]string)
	for more {
		var pair string
		pair, rest, more = strings.Cut(rest, ",")
		name, value, ok := strings.Cut(pair, "=")
		if !ok || strings.Contains(value, "=") {
			return "", nil, fmt.Errorf("%w: option %d is not name=value", ErrOptions, len(options)+1)
		}
		if _, twice := options[name]; twice {
			return "", nil, fmt.Errorf("%w: option %d repeats an earlier option", ErrOptions, len(options)+1)
		}
		options[name] = value
	}
	return kind, options, nil
}

// none issues no tokens, so that only certificates identify users.
type none struct{}

// Issue always fails.
func (none) Issue(context.Context, string, uint64, Login) (string, error) { return "", ErrFailed }

// Identify rejects every token.
func (none) Identify(string, uint64) (Identity, bool) { return Identity{}, false }
