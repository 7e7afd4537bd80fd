package watchdog

import (
	"bytes"
	"encoding/binary"
	"io"
	"syscall"
)

// Kind is the type of a Message.
type Kind int64

// The owner's orders.
const (
	// Extend sets the job's deadline to Value, which is a reading of Now.
	Extend Kind = iota + 1
	// Start runs the Program in Data.
	Start
	// RelayToAll, RelayOutsideGroup and RelayToNone report that the owner has received the signal Value. They name the
	// processes that the sender has missed. While the command runs, the watchdog relays the signal only to the command.
	RelayToAll
	RelayOutsideGroup
	RelayToNone
	// Terminate sends SIGTERM to every process of the job, and Kill sends SIGKILL until none is left.
	Terminate
	Kill
	// Suspend announces that the owner stops itself because the command has stopped. Resume reports that the owner
	// runs again, and continues the command.
	Suspend
	Resume
	// Dismiss ends the watchdog without harm to the remaining processes.
	Dismiss
)

// The watchdog's reports.
const (
	// Started has the command's process ID, and NotStarted the error number.
	Started Kind = iota + 100
	NotStarted
	// Received has a signal that the watchdog has received, and Stopped the one that has stopped the command.
	Received
	Stopped
	// Exited has the command's wait status.
	Exited
	// Expired reports that the deadline has passed. The watchdog kills the job, or does not start it.
	Expired
	// Ended reports that the job has no process left, or that the watchdog has been dismissed.
	Ended
)

// Message is an order or a report.
type Message struct {
	Kind  Kind
	Value int64
	Data  []byte
}

// Signal returns the value of a message about a signal.
func (m Message) Signal() syscall.Signal { return syscall.Signal(m.Value) }

// Send writes the message with one call, so goroutines can share a file.
func (m Message) Send(w io.Writer) error {
	var b []byte
	for _, n := range []int64{int64(m.Kind), m.Value, int64(len(m.Data))} {
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}
	_, err := w.Write(append(b, m.Data...))
	return err
}

// Receive passes the messages from r to a channel, which it closes when r fails or ends.
func Receive(r io.Reader, messages chan<- Message) {
	defer close(messages)
	for {
		var header [3]int64
		if binary.Read(r, binary.BigEndian, header[:]) != nil {
			return
		}
		m := Message{Kind: Kind(header[0]), Value: header[1], Data: make([]byte, header[2])}
		if _, err := io.ReadFull(r, m.Data); err != nil {
			return
		}
		messages <- m
	}
}

// Program has the arguments of execve(2). Its strings must not contain NUL.
type Program struct {
	Path      string
	Args, Env []string
}

// Order returns the message that starts the program.
func (p Program) Order() Message {
	data := []byte(p.Path)
	for _, list := range [][]string{p.Args, p.Env} {
		for _, s := range list {
			data = append(append(data, 0), s...)
		}
	}
	return Message{Kind: Start, Value: int64(len(p.Args)), Data: data}
}

func (m Message) program() Program {
	var list []string
	for s := range bytes.SplitSeq(m.Data, []byte{0}) {
		list = append(list, string(s))
	}
	return Program{Path: list[0], Args: list[1 : 1+m.Value], Env: list[1+m.Value:]}
}
