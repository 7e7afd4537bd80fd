// Package pemfile reads certificates and keys from PEM files. Unlike encoding/pem, it reports a damaged or incomplete
// block instead of skipping it. An error about one file is a *fs.PathError.
package pemfile

import (
	"encoding/pem"
	"fmt"
	"io/fs"
	"regexp"
	"strings"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
)

// begin starts a block, at the start of a line.
const begin = "\n-----BEGIN "

// seam matches the start of a block after cat has joined files that have byte order marks or lack final newlines.
var seam = regexp.MustCompile(`(\n|-----END [A-Z0-9 ]+-----)\x{FEFF}?-----BEGIN `)

// Blocks returns the blocks in a file of at most limit bytes. It ignores the text between them.
func Blocks(path string, limit int64) ([]*pem.Block, error) {
	text, err := bounded.ReadText(path, limit)
	if err != nil {
		return nil, err
	}
	if strings.Contains(text, "\x00-\x00-\x00-\x00-") {
		return nil, fault(path, "it has a block in UTF-16 without a byte order mark at the start of the file; save the whole file as UTF-8")
	}
	text = seam.ReplaceAllString("\n"+text, "${1}"+begin)
	var blocks []*pem.Block
	for _, rest := range strings.Split(text, begin)[1:] {
		block, _ := pem.Decode([]byte(begin + rest))
		if block == nil {
			return nil, incomplete(path, len(blocks)+1)
		}
		blocks = append(blocks, block)
	}
	if lastLine := text[strings.LastIndex(text, "\n"):]; lastLine != "\n" && strings.HasPrefix(begin, lastLine) {
		return nil, incomplete(path, len(blocks)+1)
	}
	return blocks, nil
}

func incomplete(path string, number int) error {
	return fault(path, "PEM block %d is incomplete or damaged; fix or remove it", number)
}

func fault(path, format string, args ...any) error {
	return &fs.PathError{Op: "parse", Path: path, Err: fmt.Errorf(format, args...)}
}
