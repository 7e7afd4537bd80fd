package lock

import (
	"fmt"
	"strconv"
	"strings"
)

// cursor is the start of a page. Its text is "HORIZON@SCORE:NAME" in a list by wait, "SCORE:NAME" in a list by waiters
// or with a holder filter, and otherwise the name.
type cursor struct {
	rank

	// horizon is the revision of the first page of a list by wait. Later pages ignore newer waiters. A busy lock would
	// otherwise return with each new waiter, and the list would never end.
	horizon int64
}

var errCursor = &FieldError{"cursor", "must come from a previous page with the same sort order"}

// parseCursor returns the start of the requested page.
func parseCursor(r *ListRequest) (c cursor, err error) {
	text := r.Cursor
	switch {
	case r.Order != ByName && text == "":
		return cursor{score: anyScore}, nil
	case r.Order == ByName && r.Holder == "", text == "":
		return cursor{name: text}, nil
	case r.Order == ByWait:
		c.horizon, text, err = cutNumber(text, "@")
		if err != nil {
			return cursor{}, err
		}
	}
	c.score, c.name, err = cutNumber(text, ":")
	if err != nil || c.score > 0 && r.Order == ByName {
		return cursor{}, errCursor
	}
	return c, nil
}

// cutNumber splits a cursor's text into the number before a separator, and the rest.
func cutNumber(text, separator string) (n int64, rest string, err error) {
	digits, rest, found := strings.Cut(text, separator)
	n, err = strconv.ParseInt(digits, 10, 64)
	if !found || err != nil || n < 0 {
		return 0, "", errCursor
	}
	return n, rest, nil
}

// encode returns the text of the cursor for the next page of a request.
func (c cursor) encode(r *ListRequest) string {
	switch {
	case r.Order == ByWait:
		return fmt.Sprintf("%d@%d:%s", c.horizon, c.score, c.name)
	case r.Order == ByWaiters || r.Holder != "":
		return fmt.Sprintf("%d:%s", c.score, c.name)
	default:
		return c.name
	}
}
