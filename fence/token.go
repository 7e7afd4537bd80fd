package fence

import (
	"errors"
	"fmt"
	"strconv"
)

// Token is the fencing token of a grant: the create revision of the holder's key. It is positive and
// increases with each exclusive grant of a lock. Do not compare tokens of different locks.
type Token int64

var (
	// ErrStale matches every *StaleError in errors.Is.
	ErrStale = errors.New("fence: the token is stale")
	// ErrInvalid is returned for a token that is not a positive decimal number.
	ErrInvalid = errors.New("fence: not a fencing token")
)

// StaleError reports a token lower than one that the resource has already seen.
type StaleError struct {
	Resource string
	// Token is the rejected token and Newest is the highest one seen.
	Token, Newest Token
}

func (e *StaleError) Error() string {
	return fmt.Sprintf("%v: resource %s has seen token %d, got %d", ErrStale, strconv.Quote(e.Resource), e.Newest, e.Token)
}

// Is reports whether target is ErrStale.
func (e *StaleError) Is(target error) bool { return target == ErrStale }

// String formats the token in decimal, as used in headers and environment variables.
func (t Token) String() string { return strconv.FormatInt(int64(t), 10) }

// Valid returns an error that wraps ErrInvalid if the token is not positive.
func (t Token) Valid() error {
	if t <= 0 {
		return fmt.Errorf("%w: %d is not positive", ErrInvalid, t)
	}
	return nil
}

// ParseToken parses a decimal token. Its errors wrap ErrInvalid.
func ParseToken(s string) (Token, error) {
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil || s[0] == '+' {
		return 0, fmt.Errorf("%w: %s", ErrInvalid, strconv.Quote(s))
	}
	t := Token(n)
	return t, t.Valid()
}
