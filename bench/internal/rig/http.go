package rig

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"
)

// Get returns the body of a page.
func Get(ctx context.Context, url string) ([]byte, error) { return GetAs(ctx, url, "") }

// GetAs is Get with an auth token, which may be empty.
func GetAs(ctx context.Context, url, token string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	if token != "" {
		req.Header.Set("Authorization", token)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("get %s: %s", url, resp.Status)
	}
	return body, errors.Join(err, resp.Body.Close())
}

// Profile writes a CPU profile of the server at url to a file. It lasts the whole seconds of d, at least one.
// The server needs --enable-pprof.
func Profile(ctx context.Context, url, file string, d time.Duration) error {
	data, err := Get(ctx, fmt.Sprintf("%s/debug/pprof/profile?seconds=%d", url, max(int(d.Seconds()), 1)))
	if err != nil {
		return err
	}
	return os.WriteFile(file, data, 0o644)
}
