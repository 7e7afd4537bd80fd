// Package bounded reads input files up to a size, and limits how much of an input a message repeats.
// docs/reference/limits.md states the limits.
package bounded

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// The size limits of files, in bytes.
const (
	// Settings is for configuration files, tokens, credentials and other short texts.
	Settings = 1 << 20
	// Certificates is for certificates, keys and CA bundles. A distribution's whole bundle has about 200 KiB.
	Certificates = 16 << 20
	// Revocations is for certificate revocation lists.
	Revocations = 256 << 20
)

// ErrTooLarge is returned, inside a *fs.PathError, for a file above its limit.
var ErrTooLarge = errors.New("the file is too large")

func tooLarge(path string, limit int64) error {
	return &fs.PathError{Op: "read", Path: path, Err: fmt.Errorf("%w: the limit is %d MiB; check that it is the right file", ErrTooLarge, limit>>20)}
}

// ReadFile is os.ReadFile for a binary file of at most limit bytes. The file may be a pipe. For text, use ReadText.
func ReadFile(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // nothing was written
	if info, err := f.Stat(); err == nil && info.Size() > limit {
		return nil, tooLarge(path, limit)
	}
	content, err := io.ReadAll(io.LimitReader(f, limit+1))
	if int64(len(content)) > limit {
		return nil, tooLarge(path, limit)
	}
	return content, err
}

// ReadText is ReadFile for a text file. It removes a byte order mark, and converts UTF-16 that has one to UTF-8.
// It keeps line endings, so the caller's parser must accept CRLF.
func ReadText(path string, limit int64) (string, error) {
	content, err := ReadFile(path, limit)
	if err != nil {
		return "", err
	}
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), content)
	if err != nil {
		return "", &fs.PathError{Op: "decode", Path: path, Err: err}
	}
	return string(text), nil
}

const (
	excerptBytes = 256
	// messageBytes leaves the longest lock metadata whole.
	messageBytes = 4096
)

// Excerpt shortens an input that a message repeats. Redact secrets first, because a cut can hide them from the redaction.
func Excerpt(input string) string { return shorten(input, excerptBytes) }

// Message shortens a whole error message or log attribute, which may repeat inputs. Redact secrets first.
func Message(text string) string { return shorten(text, messageBytes) }

// shorten keeps at most limit bytes of a text. It removes the middle, because an error ends with its cause and remedy.
func shorten(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	head, tail := limit/2, len(text)-limit/2
	for i := 1; i < utf8.UTFMax && !utf8.RuneStart(text[head]); i++ {
		head--
	}
	for i := 1; i < utf8.UTFMax && !utf8.RuneStart(text[tail]); i++ {
		tail++
	}
	return fmt.Sprintf("%s[%d bytes omitted]%s", text[:head], tail-head, text[tail:])
}
