package job

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

// objectJob is a job that consists of a job object.
type objectJob struct {
	Options

	// object stays open until the calling process exits.
	object windows.Handle
	killed atomic.Bool
	done   chan Result
}

// New prepares a job, which the caller must close.
func New(o Options) Job { return &objectJob{Options: o, done: make(chan Result, 1)} }

// Die does nothing, because a Windows process cannot die from a signal.
func Die(syscall.Signal) {}

// Close does nothing, because Windows needs no watchdog.
func (*objectJob) Close() {}

// Start runs cmd as the job, and kills the job when left reports that no time remains. The console
// delivers Ctrl-C to the job directly.
func (j *objectJob) Start(ctx context.Context, cmd *exec.Cmd, left func() time.Duration) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	object, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return err
	}
	err = setLimits(object, windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE)
	if err == nil {
		// The program starts suspended, so that it cannot create a process outside the job.
		cmd.SysProcAttr = &syscall.SysProcAttr{CreationFlags: windows.CREATE_SUSPENDED}
		err = cmd.Start()
	}
	if err != nil {
		return errors.Join(err, windows.CloseHandle(object))
	}
	var assigned error
	err = cmd.Process.WithHandle(func(h uintptr) { assigned = windows.AssignProcessToJobObject(object, windows.Handle(h)) })
	if err = errors.Join(err, assigned); err == nil {
		err = resume(uint32(cmd.Process.Pid))
	}
	if err != nil {
		return errors.Join(err, cmd.Process.Kill(), windows.CloseHandle(object))
	}
	j.object = object
	go func() {
		for ; j.active() && !j.leaveDaemon(cmd.Process); time.Sleep(pollInterval) {
			if left() <= 0 {
				j.Kill()
			}
		}
		_ = cmd.Wait() // ProcessState has the status
		j.done <- Result{Code: cmd.ProcessState.ExitCode()}
	}()
	return nil
}

func setLimits(object windows.Handle, flags uint32) error {
	var limits windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION
	limits.BasicLimitInformation.LimitFlags = flags
	var pin runtime.Pinner // the system call takes the address as an integer
	pin.Pin(&limits)
	defer pin.Unpin()
	_, err := windows.SetInformationJobObject(object, windows.JobObjectExtendedLimitInformation, uintptr(unsafe.Pointer(&limits)), uint32(unsafe.Sizeof(limits)))
	return err
}

// leaveDaemon lets the remaining processes outlive the caller if the program has exited, and reports whether it did.
func (j *objectJob) leaveDaemon(program *os.Process) bool {
	if !j.Daemon || j.killed.Load() {
		return false
	}
	exited := false
	_ = program.WithHandle(func(h uintptr) { // the handle is valid until Wait
		event, err := windows.WaitForSingleObject(windows.Handle(h), 0)
		exited = err == nil && event == windows.WAIT_OBJECT_0
	})
	return exited && setLimits(j.object, 0) == nil
}

// resume starts the only thread of a suspended process.
func resume(pid uint32) error {
	threads, err := windows.CreateToolhelp32Snapshot(windows.TH32CS_SNAPTHREAD, 0)
	if err != nil {
		return err
	}
	defer func() { _ = windows.CloseHandle(threads) }()
	entry := windows.ThreadEntry32{Size: uint32(unsafe.Sizeof(windows.ThreadEntry32{}))}
	for err = windows.Thread32First(threads, &entry); err == nil && entry.OwnerProcessID != pid; {
		err = windows.Thread32Next(threads, &entry)
	}
	if err != nil {
		return err
	}
	thread, err := windows.OpenThread(windows.THREAD_SUSPEND_RESUME, false, entry.ThreadID)
	if err != nil {
		return err
	}
	_, err = windows.ResumeThread(thread)
	return errors.Join(err, windows.CloseHandle(thread))
}

// active reports whether any process of the job is running.
func (j *objectJob) active() bool {
	var info struct { // JOBOBJECT_BASIC_ACCOUNTING_INFORMATION
		_               [4]int64
		_, _, active, _ uint32
	}
	var pin runtime.Pinner
	pin.Pin(&info)
	defer pin.Unpin()
	err := windows.QueryInformationJobObject(j.object, windows.JobObjectBasicAccountingInformation, uintptr(unsafe.Pointer(&info)), uint32(unsafe.Sizeof(info)), nil)
	return err == nil && info.active > 0
}

// Done implements Job.
func (j *objectJob) Done() <-chan Result { return j.done }

// Terminate kills the job, because Windows has no equivalent of SIGTERM.
func (j *objectJob) Terminate() { j.Kill() }

// Kill kills every process of the job.
func (j *objectJob) Kill() {
	j.killed.Store(true)
	_ = windows.TerminateJobObject(j.object, 1)
}
