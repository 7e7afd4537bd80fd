//go:build unix

package watchdog

import (
	"encoding/binary"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// Order tells the watchdog to kill a process group at a deadline. The zero order dismisses it.
type Order struct {
	Group int64
	// Deadline is a reading of Now.
	Deadline time.Duration
}

// Send writes the order to the watchdog's standard input.
func (o Order) Send(w io.Writer) error { return binary.Write(w, binary.BigEndian, o) }

func (o Order) execute() {
	if o.Group > 1 { // kill gives 0 and -1 other meanings
		_ = syscall.Kill(-int(o.Group), syscall.SIGKILL) // the group may have exited
	}
}

func init() {
	if len(os.Args) != 2 || os.Args[1] != Command {
		return
	}
	if err := guardGroup(os.Stdin, os.Stdout); err != nil {
		os.Exit(1) // the owner is gone, so nobody reads a message
	}
	os.Exit(0)
}

// guardGroup writes one byte to ready, and then follows orders. It kills the job when its deadline passes, or when in is
// closed because the job's owner has died.
func guardGroup(in io.Reader, ready io.Writer) error {
	signal.Ignore(Relayed...)
	if _, err := ready.Write([]byte{'\n'}); err != nil {
		return err
	}
	timer := time.NewTimer(0)
	for last := (Order{}); ; {
		var next Order
		err := binary.Read(in, binary.BigEndian, &next)
		timer.Stop()
		switch {
		case err != nil:
			last.execute()
			return err
		case next == Order{}:
			return nil
		}
		last, timer = next, time.AfterFunc(next.Deadline-Now(), next.execute)
	}
}
