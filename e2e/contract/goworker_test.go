//go:build integration && clients

package contract

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
)

// goWorkerEnv makes the test binary the Go worker.
const goWorkerEnv = "LATCHKEY_E2E_CONTRACT_WORKER"

var errThrown = errors.New("thrown on command")

type goWorker struct {
	workerArgs

	locks *client.Client
	// done is closed when the work has ended.
	done chan struct{}
	// leave receives the commands that the mode handles.
	leave chan string
}

func runGoWorker(args []string) error {
	parsed, err := parseWorkerArgs(args)
	if err != nil {
		return err
	}
	w := &goWorker{workerArgs: parsed, done: make(chan struct{}), leave: make(chan string, 1)}
	if w.locks, err = w.connect(); err != nil {
		return err
	}
	if w.options["listener"] != "" {
		w.locks.SetListener(w.listen)
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer w.locks.Close(ctx)
	fmt.Println("ready")
	for commands := bufio.NewScanner(os.Stdin); commands.Scan(); {
		switch command := commands.Text(); command {
		case "start":
			go w.run(ctx)
		case "cancel":
			cancel()
		case "close":
			if w.mode == "work" {
				go w.closeAndReport()
			} else {
				_ = w.locks.Close(ctx)
			}
		case "exit":
			w.leave <- "release"
			<-w.done
			return nil
		default:
			w.leave <- command
		}
	}
	return nil
}

// connect uses Dial for host names, as the manual recommends, and otherwise the program's own etcd client.
func (w *goWorker) connect() (*client.Client, error) {
	if _, err := netip.ParseAddrPort(w.endpoints[0]); err == nil {
		etcd, err := clientv3.New(w.config())
		if err != nil {
			return nil, err
		}
		return client.New(etcd), nil
	}
	config := client.Config{Endpoints: w.endpoints}
	if file := w.options["ca"]; file != "" {
		authority, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		config.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		config.TLS.RootCAs.AppendCertsFromPEM(authority)
	}
	return client.Dial(config)
}

func (w *goWorker) config() clientv3.Config {
	config := clientv3.Config{Endpoints: w.endpoints}
	if w.options["credentials"] != "" {
		config = client.WithCredentials(config, w.credentials)
	}
	return config
}

func (w *goWorker) run(ctx context.Context) {
	defer func() {
		if r := recover(); r != nil && r != any(errThrown) {
			panic(r)
		}
		fmt.Println("done")
		close(w.done)
	}()
	run := map[string]func(context.Context) error{
		"lock": w.lock, "lead": w.lead, "elect": w.elect, "schedule": w.schedule, "fleet": w.fleet, "burst": w.burst,
		"work": w.work, "service": w.serveUntilSIGTERM, "claim": w.claim, "nested": w.nested, "reuse": w.reuse,
	}[w.mode]
	if err := run(ctx); err != nil {
		fmt.Println("error", strings.ReplaceAll(err.Error(), "\n", " "))
	}
}

// lock leaves its session open, so that only Release can free the lock.
func (w *goWorker) lock(ctx context.Context) error {
	session, err := w.locks.Open(ctx, w.ttl)
	if err != nil {
		return err
	}
	grant, token, err := w.acquire(ctx, session)
	if grant == nil {
		return err
	}
	defer grant.Release(ctx)
	fmt.Println("acquired", int64(token))
	select {
	case command := <-w.leave:
		throwOn(command)
	case <-ctx.Done():
	case <-grant.Context().Done():
		if errors.Is(grant.Lost(), client.ErrHoldLimit) {
			fmt.Println("lost hold_limit")
		} else if !errors.Is(grant.Lost(), client.ErrClosed) {
			fmt.Println("lost")
		}
	}
	return nil
}

// acquire returns no grant and no error if all attempts time out.
func (w *goWorker) acquire(ctx context.Context, session *client.Session) (holding, fence.Token, error) {
	attempts, _ := strconv.Atoi(w.options["attempts"])
	for range max(attempts, 1) {
		waiting, cancel := context.WithTimeout(ctx, cmp.Or(w.duration("wait_ms"), time.Hour))
		grant, token, err := w.acquireOnce(waiting, session, client.As(w.id),
			client.HoldAtLeast(w.duration("hold_at_least_ms")), client.HoldAtMost(w.duration("hold_at_most_ms")))
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			return grant, token, err
		}
		fmt.Println("timeout")
	}
	return nil, 0, nil
}

// holding is a grant or a group.
type holding interface {
	Context() context.Context
	Lost() error
	Release(ctx context.Context) error
}

func (w *goWorker) acquireOnce(ctx context.Context, session *client.Session, opts ...client.Option) (holding, fence.Token, error) {
	if also := w.options["also"]; also != "" {
		group, err := session.AcquireAll(ctx, []string{w.name, also}, opts...)
		if err != nil {
			return nil, 0, err
		}
		return group, group.Grant(w.name).Token(), nil
	}
	grant, err := session.Acquire(ctx, w.name, opts...)
	if err != nil {
		return nil, 0, err
	}
	return grant, grant.Token(), nil
}

func (w *goWorker) credentials(context.Context) (user, password string, err error) {
	text, err := os.ReadFile(w.options["credentials"])
	user, password, _ = strings.Cut(string(text), ":")
	return user, password, err
}

func (w *goWorker) listen(e client.Event) {
	if w.options["listener"] == "block" {
		select {}
	}
	words := []any{"event", e.Kind, e.Name + e.NewEndpoint}
	if e.Name != "" {
		words = append(words, e.Duration.Milliseconds())
	}
	causes := map[string]error{"expired": client.ErrExpired, "taken": client.ErrTaken, "hold_limit": client.ErrHoldLimit, "closed": client.ErrClosed}
	for word, cause := range causes {
		if e.Kind == client.EventLost && errors.Is(e.Err, cause) {
			words = append(words, word)
		}
	}
	fmt.Println(words...)
	throwOn(w.options["listener"])
}

func (w *goWorker) lead(ctx context.Context) error {
	return w.locks.Lead(ctx, w.name, w.id, w.ttl, func(ctx context.Context, token fence.Token) error {
		fmt.Println("leading", int64(token))
		select {
		case command := <-w.leave:
			throwOn(command)
		case <-ctx.Done():
			fmt.Println("stopped")
		}
		return nil
	})
}

func throwOn(command string) {
	if command == "throw" {
		panic(errThrown)
	}
}
