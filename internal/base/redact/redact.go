// Package redact removes the credentials in URLs from logs, errors, member lists and debug pages.
package redact

import (
	"fmt"
	"log/slog"
	"regexp"
	"strings"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
)

// Mask replaces a secret.
const Mask = "xxxxx"

// credentials matches the user and password of a valid URL.
var credentials = regexp.MustCompile(`://[^/\s"]+@`)

// URLs masks the user and password of each valid URL in a text.
func URLs(text string) string {
	if !strings.Contains(text, "@") {
		return text
	}
	return credentials.ReplaceAllLiteralString(text, "://"+Mask+"@")
}

// Strip returns URLs without their users and passwords. Unlike masked URLs, they can still be dialed.
func Strip(urls []string) (stripped []string) {
	for _, u := range urls {
		stripped = append(stripped, credentials.ReplaceAllLiteralString(u, "://"))
	}
	return stripped
}

// Setting is URLs for the value of one setting. The URLs may be invalid, so a password may contain any character.
func Setting(value string) string {
	parts := strings.Split(value, "://")
	for i, part := range parts {
		// Without a scheme, only a password tells credentials from a name or path that contains "@".
		if at := strings.LastIndex(part, "@"); at > 0 && (i > 0 || strings.Contains(part[:at], ":")) {
			parts[i] = Mask + part[at:]
		}
	}
	return strings.Join(parts, "://")
}

// Message prepares a text for a log or a terminal: it applies URLs, and then shortens a text that repeats a large input.
func Message(text string) string { return bounded.Message(URLs(text)) }

// Attr is a slog.HandlerOptions.ReplaceAttr that applies Message to texts, lists of texts and errors. It leaves a stack trace whole.
func Attr(_ []string, a slog.Attr) slog.Attr {
	if a.Value.Kind() == slog.KindString && a.Key != "stack" {
		return slog.String(a.Key, Message(a.Value.String()))
	}
	if a.Value.Kind() != slog.KindAny {
		return a
	}
	switch v := a.Value.Any().(type) {
	case []string:
		masked := make([]string, len(v))
		for i, text := range v {
			masked[i] = Message(text)
		}
		return slog.Any(a.Key, masked)
	case error, fmt.Stringer:
		text := fmt.Sprint(v)
		if masked := Message(text); masked != text {
			return slog.String(a.Key, masked)
		}
	}
	return a
}
