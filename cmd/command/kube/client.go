package kube

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
	"github.com/latchkey-db/latchkey/internal/base/pemfile"
)

const (
	requestTimeout = 15 * time.Second
	// maxResponse bounds a response in bytes. A pod takes about 10 KiB.
	maxResponse = 32 << 20
)

var errNotFound = errors.New("not found")

// Client calls the Kubernetes API as a pod's service account.
type Client struct {
	http                      *http.Client
	url, namespace, tokenFile string
}

// NewClient returns a client of the API server that a pod's environment names. dir has the
// service account's files: ca.crt, namespace and token.
func NewClient(environ []string, dir string) (*Client, error) {
	var host, port string
	for _, e := range environ {
		switch name, value, _ := strings.Cut(e, "="); name {
		case "KUBERNETES_SERVICE_HOST":
			host = value
		case "KUBERNETES_SERVICE_PORT":
			port = value
		}
	}
	if host == "" || port == "" {
		return nil, errors.New("KUBERNETES_SERVICE_HOST or KUBERNETES_SERVICE_PORT is not set; run this command in a pod")
	}
	namespace, err := bounded.ReadText(filepath.Join(dir, "namespace"), bounded.Settings)
	if err != nil {
		return nil, fmt.Errorf("read service account: %w", err)
	}
	secure, err := pemfile.ClientConfig(filepath.Join(dir, "ca.crt"), "", "")
	if err != nil {
		return nil, fmt.Errorf("read service account: %w", err)
	}
	transport := &http.Transport{TLSClientConfig: secure}
	return &Client{
		http: &http.Client{Transport: transport, Timeout: requestTimeout},
		url:  "https://" + net.JoinHostPort(host, port), namespace: strings.TrimSpace(namespace), tokenFile: filepath.Join(dir, "token"),
	}, nil
}

// fields is a JSON object in a request.
type fields = map[string]any

// call sends in and decodes the response into out. Either may be nil.
func (c *Client) call(ctx context.Context, method, path string, in fields, out any) error {
	token, err := bounded.ReadText(c.tokenFile, bounded.Settings) // the kubelet rotates it
	if err != nil {
		return err
	}
	var body []byte
	if in != nil {
		if body, err = json.Marshal(in); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, c.url+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(token))
	req.Header.Set("Content-Type", "application/json")
	resp, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	decoder := json.NewDecoder(io.LimitReader(resp.Body, maxResponse))
	switch {
	case resp.StatusCode == http.StatusNotFound:
		return errNotFound
	case resp.StatusCode >= http.StatusMultipleChoices:
		var status struct{ Message string }
		_ = decoder.Decode(&status) // a proxy's response has no message
		return fmt.Errorf("%s: %s", resp.Status, status.Message)
	case out == nil:
		return nil
	}
	return decoder.Decode(out)
}
