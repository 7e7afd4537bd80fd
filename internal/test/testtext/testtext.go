// Package testtext encodes a text in the ways that editors and shells save files.
package testtext

import (
	"encoding/binary"
	"strings"
	"unicode/utf16"
)

// Variants returns files that must all be read as text, by the name of their form.
func Variants(text string) map[string]string {
	const bom = "\ufeff"
	crlf := strings.ReplaceAll(text, "\n", "\r\n")
	return map[string]string{
		"plain":            text,
		"no final newline": strings.TrimSuffix(text, "\n"),
		"CRLF":             crlf,
		"UTF-8 with BOM":   bom + text,
		"UTF-16LE":         encodeUTF16(binary.LittleEndian, bom+crlf),
		"UTF-16BE":         encodeUTF16(binary.BigEndian, bom+text),
	}
}

func encodeUTF16(order binary.AppendByteOrder, text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}
