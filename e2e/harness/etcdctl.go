package harness

import (
	"fmt"
	"path/filepath"
	"sync"
)

// AddEtcd makes etcd and etcdutl available to the page's commands. The root module builds etcd, because its tests
// have compiled most of it already.
func (p *Page) AddEtcd() {
	p.tb.Helper()
	Must(p.tb, "etcd", buildShared(".", "go.etcd.io/etcd/server/v3", filepath.Join(p.Bin, "etcd")))
	Must(p.tb, "etcdutl", buildShared(filepath.Join("..", "..", "tools"), "go.etcd.io/etcd/etcdutl/v3", filepath.Join(p.Bin, "etcdutl")))
}

// Etcdctl builds etcd's command-line client once, from the tools module, and
// returns the folder that it is in.
var Etcdctl = sync.OnceValues(func() (string, error) {
	dir, err := Dir("latchkey-etcdctl-")
	if err != nil {
		return "", err
	}
	if err := buildShared(filepath.Join("..", "..", "tools"), "go.etcd.io/etcd/etcdctl/v3", filepath.Join(dir, "etcdctl")); err != nil {
		return "", fmt.Errorf("build etcdctl: %w", err)
	}
	return dir, nil
})
