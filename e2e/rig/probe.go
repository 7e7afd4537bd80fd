package rig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"
)

// Await repeats a probe until it succeeds. It fails if the process exits or ctx ends first.
func (n *Node) Await(ctx context.Context, probe func(context.Context) error) error {
	for {
		err := probe(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-n.Exited():
			_, how := n.Ended(0)
			return fmt.Errorf("%s ended: %w\n%s", n.Name, cmp.Or(how, errors.New("exit status 0")), n.Log())
		case <-ctx.Done():
			return fmt.Errorf("%s is not healthy: %w\n%s", n.Name, err, n.Log())
		}
	}
}

// AwaitHealthy waits until the node reports that it is healthy, which needs a quorum and no alarm.
func (n *Node) AwaitHealthy(ctx context.Context) error { return n.awaitPage(ctx, "/health") }

// AwaitReady waits until the node reports that it is ready, which needs a quorum and replicas that have caught up.
func (n *Node) AwaitReady(ctx context.Context) error { return n.awaitPage(ctx, "/readyz") }

func (n *Node) awaitPage(ctx context.Context, path string) error {
	return n.Await(ctx, func(ctx context.Context) error {
		_, err := n.Page(ctx, path)
		return err
	})
}

// Page returns the body of a page at the client URL. Any status but 200 is an error.
func (n *Node) Page(ctx context.Context, path string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, n.URL()+path, http.NoBody)
	if err != nil {
		return "", err
	}
	web := &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{TLSClientConfig: n.tls, DisableKeepAlives: true}}
	resp, err := web.Do(req)
	if err != nil {
		return "", err
	}
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("get %s: %s", path, resp.Status)
	}
	return string(body), errors.Join(err, resp.Body.Close())
}
