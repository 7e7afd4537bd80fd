package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/term"
)

// askPassword prompts for a password if in is a terminal. Otherwise it returns none, and leaves the input to the
// program of latchkey lock.
func askPassword(ctx context.Context, in io.Reader, prompt io.Writer) (string, error) {
	file, ok := in.(*os.File)
	if !ok || !term.IsTerminal(int(file.Fd())) {
		return "", nil
	}
	// Raw mode turns the echo off before the prompt appears, and delivers Ctrl-C as input.
	before, err := term.MakeRaw(int(file.Fd()))
	if err != nil {
		return "", fmt.Errorf("prompt for the password: %w; pass --password instead", err)
	}
	defer func() { _ = term.Restore(int(file.Fd()), before) }() // it fails only if the terminal is gone
	type result struct {
		password string
		err      error
	}
	typed := make(chan result, 1)
	// Nothing can interrupt a read of a terminal. After a signal, this goroutine ends with the process.
	go func() {
		password, err := term.NewTerminal(console{file, prompt}, "").ReadPassword("Password: ")
		typed <- result{password, err}
	}()
	select {
	case r := <-typed:
		if r.err == nil || errors.Is(r.err, term.ErrPasteIndicator) {
			return r.password, nil
		}
	case <-ctx.Done():
	}
	return "", errInterrupted
}

// console joins a terminal's input and output.
type console struct {
	in io.Reader
	io.Writer
}

// Read returns one byte at most, so that the input after the password stays in the terminal.
func (c console) Read(b []byte) (int, error) { return c.in.Read(b[:min(len(b), 1)]) }
