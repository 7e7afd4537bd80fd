package latchkeyexec

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const startTimeout = time.Minute

// process is a server's process.
type process struct {
	cmd    *exec.Cmd
	addr   string
	exited chan struct{}
}

// launch starts a server on a free port and waits until it is ready.
func launch(binary, dir string, flags []string, output io.Writer) (*process, error) {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p, id := &process{addr: free.Addr().String(), exited: make(chan struct{})}, rand.Text()
	_ = free.Close() // otherwise the server fails to listen
	p.cmd = exec.Command(binary, slices.Concat([]string{"--log-level=warn"}, flags, []string{
		"--data-dir=" + filepath.Join(dir, id), "--listen-client-urls=http://" + p.addr, "--advertise-client-urls=http://" + p.addr,
		"--listen-peer-urls=http://127.0.0.1:0", "--initial-advertise-peer-urls=http://127.0.0.1:0",
	})...)
	p.cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "LATCHKEY_") || strings.HasPrefix(v, "ETCD_") })
	p.cmd.Stdout, p.cmd.Stderr, p.cmd.SysProcAttr, p.cmd.WaitDelay = output, output, endWithParent(), time.Second
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		_ = p.cmd.Wait() // kill reports an early exit
		close(p.exited)
	}()
	// The ID in the command line tells this server from another test's on the same port.
	for timeout := time.After(startTimeout); !p.serves("/readyz", "") || !p.serves("/debug/vars", id); {
		select {
		case <-time.After(10 * time.Millisecond):
			continue
		case <-p.exited:
		case <-timeout:
		}
		return nil, cmp.Or(p.kill(), fmt.Errorf("the server is not ready after %v", startTimeout))
	}
	return p, nil
}

// serves reports whether a page is available and contains text.
func (p *process) serves(path, text string) bool {
	web := http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := web.Get("http://" + p.addr + path)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return err == nil && resp.StatusCode == http.StatusOK && bytes.Contains(body, []byte(text))
}

// kill ends the process. It returns an error if that has already exited.
func (p *process) kill() error {
	select {
	case <-p.exited:
		return fmt.Errorf("the server ended with %v; see the test's log", p.cmd.ProcessState)
	default:
	}
	_ = p.cmd.Process.Kill() // fails only if it has just exited
	<-p.exited
	return nil
}
