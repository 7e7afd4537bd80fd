package command

import (
	"errors"

	"google.golang.org/grpc/status"
)

// messageError is a message for the user that matches a sentinel without printing it.
type messageError struct {
	text     string
	sentinel error
}

// Error returns the message.
func (e *messageError) Error() string { return e.text }

// Unwrap returns the sentinel.
func (e *messageError) Unwrap() error { return e.sentinel }

// listError is a message whose items Run prints on separate lines. Run escapes line breaks in the message itself.
type listError struct {
	text  string
	items []string
}

// Error returns the message without the items.
func (e *listError) Error() string { return e.text }

// reword replaces an error's text. It drops the gRPC status, so that the error is not explained twice, and keeps
// only errNoAnswer and the items of a listError, which diagnose needs.
func reword(err error, text string) error {
	if list, ok := errors.AsType[*listError](err); ok {
		return &listError{text, list.items}
	}
	if errors.Is(err, errNoAnswer) {
		return &messageError{text, errNoAnswer}
	}
	return errors.New(text)
}

// withoutCode reduces a gRPC status to its message.
func withoutCode(err error) error {
	if s, ok := status.FromError(err); ok && err != nil {
		return reword(err, s.Message())
	}
	return err
}
