// Command latchkey-rig runs a cluster on loopback for a test suite that is not written in Go.
//
//	latchkey-rig NODES [SERVER_FLAG...]
//
// The server is LATCHKEY_E2E_BINARY, or latchkey on PATH. With --cert-file and --key-file, the nodes serve clients
// only over TLS. The certificate must be valid for 127.0.0.1, and the rig also uses it as its client certificate.
//
// When all nodes are ready, the rig prints one line:
//
//	[{"name":"n1","address":"127.0.0.1:20001","url":"http://127.0.0.1:20001"}]
//
// It then reads one command per line, and prints "ok" after each: "kill NAME", "launch NAME", "freeze NAME" or
// "thaw NAME". A launch does not wait for the node to be ready. The nodes log to standard error.
//
// When its input ends, the rig kills the nodes and removes their directories. So a suite that crashes leaves nothing behind.
package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/latchkey-db/latchkey/e2e/rig"
)

// startTimeout bounds the start of the cluster. Only a failing test waits this long.
const startTimeout = 90 * time.Second

var errUsage = errors.New("usage: latchkey-rig NODES [SERVER_FLAG...]")

var commands = map[string]func(*rig.Node) error{
	"kill":   (*rig.Node).Kill,
	"launch": (*rig.Node).Launch,
	"freeze": (*rig.Node).Freeze,
	"thaw":   (*rig.Node).Thaw,
}

func main() {
	// These signals would end the rig before its nodes.
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "latchkey-rig:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) (err error) {
	o, err := parse(args)
	if err != nil {
		return err
	}
	o.Dir, err = os.MkdirTemp("", "latchkey-rig-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(o.Dir)) }()
	nodes, err := rig.Layout(o)
	if err != nil {
		return err
	}
	defer func() {
		for _, n := range nodes {
			err = errors.Join(err, n.Kill())
		}
	}()
	if err := start(ctx, nodes); err != nil {
		return err
	}
	if err := announce(nodes); err != nil {
		return err
	}
	return serve(ctx, nodes)
}

func parse(args []string) (rig.Options, error) {
	if len(args) == 0 {
		return rig.Options{}, errUsage
	}
	size, err := strconv.Atoi(args[0])
	if err != nil || size < 1 {
		return rig.Options{}, errUsage
	}
	o := rig.Options{Binary: cmp.Or(os.Getenv("LATCHKEY_E2E_BINARY"), "latchkey"), Nodes: size, Args: args[1:]}
	if certFile := flagValue(o.Args, "--cert-file"); certFile != "" {
		pair, err := tls.LoadX509KeyPair(certFile, flagValue(o.Args, "--key-file"))
		if err != nil {
			return rig.Options{}, fmt.Errorf("load the server's certificate: %w", err)
		}
		o.TLS = &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool()}
		o.TLS.RootCAs.AddCert(pair.Leaf)
	}
	return o, nil
}

// flagValue returns the value of a flag in the form "NAME VALUE" or "NAME=VALUE", or "" if it is missing.
func flagValue(flags []string, name string) string {
	for i, flag := range flags {
		if value, ok := strings.CutPrefix(flag, name+"="); ok {
			return value
		}
		if flag == name && i+1 < len(flags) {
			return flags[i+1]
		}
	}
	return ""
}

func start(ctx context.Context, nodes []*rig.Node) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for _, n := range nodes {
		n.Output = os.Stderr
		if err := n.Launch(); err != nil {
			return fmt.Errorf("launch %s: %w", n.Name, err)
		}
	}
	for _, n := range nodes {
		if err := n.AwaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

func announce(nodes []*rig.Node) error {
	var list []map[string]string
	for _, n := range nodes {
		list = append(list, map[string]string{"name": n.Name, "address": n.Client, "url": n.URL()})
	}
	return json.NewEncoder(os.Stdout).Encode(list)
}

// serve executes commands until the input or ctx ends.
func serve(ctx context.Context, nodes []*rig.Node) error {
	lines := readLines(os.Stdin)
	for {
		select {
		case <-ctx.Done():
			return nil
		case line, ok := <-lines:
			if !ok {
				return nil
			}
			if err := execute(nodes, line); err != nil {
				return fmt.Errorf("execute %q: %w", line, err)
			}
			fmt.Println("ok")
		}
	}
}

// readLines returns a channel that is closed at the end of the input. Nothing can interrupt a read of standard
// input, so its goroutine may last until the process exits.
func readLines(input io.Reader) <-chan string {
	lines := make(chan string)
	go func() {
		defer close(lines)
		for scanner := bufio.NewScanner(input); scanner.Scan(); {
			lines <- scanner.Text()
		}
	}()
	return lines
}

func execute(nodes []*rig.Node, line string) error {
	verb, name, _ := strings.Cut(line, " ")
	command, known := commands[verb]
	i := slices.IndexFunc(nodes, func(n *rig.Node) bool { return n.Name == name })
	if !known || i < 0 {
		return errors.New("expected kill, launch, freeze or thaw, and the name of a node")
	}
	return command(nodes[i])
}
