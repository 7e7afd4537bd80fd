package lockhttp

import (
	"strconv"

	"github.com/latchkey-db/latchkey/api/apierr"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/lock"
)

// The generated conversions of requests call the functions in this file.

// parseMode parses a lock mode. It also accepts the enum's names, which protojson writes.
func parseMode(name string) (latchkeyv1.Mode, error) {
	switch lock.Mode(name) {
	case "":
		return latchkeyv1.Mode_MODE_UNSPECIFIED, nil
	case lock.Exclusive:
		return latchkeyv1.Mode_EXCLUSIVE, nil
	case lock.Shared:
		return latchkeyv1.Mode_SHARED, nil
	}
	number, ok := latchkeyv1.Mode_value[name]
	if !ok {
		return 0, apierr.ErrMode
	}
	return latchkeyv1.Mode(number), nil
}

// parseSessionID parses a hexadecimal session ID, which must be positive. It returns 0 for an omitted ID.
func parseSessionID(name string) (int64, error) {
	if name == "" {
		return 0, nil
	}
	id, err := strconv.ParseInt(name, 16, 64)
	if err != nil || id <= 0 {
		return 0, &lock.FieldError{Field: "session_id", Reason: "is not a valid session ID"}
	}
	return id, nil
}

// optionalBytes converts a text. The result is nil only if the text is omitted.
func optionalBytes(text *string) []byte {
	if text == nil {
		return nil
	}
	return []byte(*text)
}

// messagesOf converts the elements of a list.
func messagesOf[Body, Message any](bodies []Body, convert func(*Body) (*Message, error)) ([]*Message, error) {
	var messages []*Message
	for i := range bodies {
		m, err := convert(&bodies[i])
		if err != nil {
			return nil, err
		}
		messages = append(messages, m)
	}
	return messages, nil
}
