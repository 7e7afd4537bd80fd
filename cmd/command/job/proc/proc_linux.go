package proc

import (
	"bytes"
	"os"
	"strconv"
	"syscall"
)

// Process is a snapshot of a process.
type Process struct {
	ID, Parent, Group, Session int
	Name                       string
	// Foreground is the foreground process group of the controlling terminal, or -1 if there is no terminal.
	Foreground int
	Stopped    bool
	// start distinguishes the processes that have had the same ID.
	start string
}

// Available reports whether /proc is mounted for the caller's PID namespace.
func Available() bool {
	self, _ := os.Readlink("/proc/self")
	return self == strconv.Itoa(os.Getpid())
}

func directory(pid int) string { return "/proc/" + strconv.Itoa(pid) }

// Find returns the process with an ID, or false if there is none.
func Find(pid int) (Process, bool) {
	stat, _ := os.ReadFile(directory(pid) + "/stat")
	// The indexes are those of proc_pid_stat(5), counted from the end of the name, which can contain any character.
	const state, parent, group, session, foreground, start = 0, 1, 2, 3, 5, 19
	nameEnd := bytes.LastIndexByte(stat, ')')
	fields := bytes.Fields(stat[nameEnd+1:])
	if len(fields) <= start {
		return Process{}, false
	}
	return Process{
		ID: pid, Parent: number(fields[parent]), Group: number(fields[group]), Session: number(fields[session]),
		Name: string(stat[bytes.IndexByte(stat, '(')+1 : nameEnd]), Foreground: number(fields[foreground]),
		Stopped: fields[state][0] == 'T', start: string(fields[start]),
	}, true
}

func number(text []byte) int {
	n, _ := strconv.Atoi(string(text)) // callers treat 0 as no process
	return n
}

// Signal sends a signal to the process, unless it has exited or belongs to another user.
func (p Process) Signal(s syscall.Signal) {
	handle, err := os.FindProcess(p.ID) // a pidfd, which keeps its meaning if the ID is reused after the check
	if err != nil {
		return
	}
	if now, ok := Find(p.ID); ok && now.start == p.start {
		_ = handle.Signal(s)
	}
	_ = handle.Release()
}

// Ignored returns those signals of a list that the calling process ignores. signal.Ignored misses an inherited ignore
// of the job control signals.
func Ignored(signals []os.Signal) map[os.Signal]bool {
	status, _ := os.ReadFile("/proc/self/status")
	_, line, _ := bytes.Cut(status, []byte("\nSigIgn:\t"))
	line, _, _ = bytes.Cut(line, []byte("\n"))
	mask, _ := strconv.ParseUint(string(line[max(0, len(line)-16):]), 16, 64)
	ignored := make(map[os.Signal]bool)
	for _, s := range signals {
		if n, ok := s.(syscall.Signal); ok && mask&(1<<(n-1)) != 0 {
			ignored[s] = true
		}
	}
	return ignored
}
