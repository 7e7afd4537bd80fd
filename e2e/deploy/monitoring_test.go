//go:build integration && deploy

package deploy

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", name))
	return string(harness.Must(t, text, err))
}

// Every alert passes its unit test, and is documented.
func TestAlerts(t *testing.T) {
	tool(t, "promtool", "check", "rules", "deploy/prometheus/alerts.yaml")
	tool(t, "promtool", "test", "rules", "deploy/prometheus/alerts_test.yaml")
	for _, m := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(read(t, "deploy/prometheus/alerts.yaml"), -1) {
		for _, file := range []string{"deploy/prometheus/alerts_test.yaml", "docs/operate/monitoring.md"} {
			if !strings.Contains(read(t, file), m[1]) {
				t.Errorf("%s lacks %s", file, m[1])
			}
		}
	}
}

// queries returns the dashboard's queries, and a query for each metric that an alert reads.
func queries(t *testing.T) (all []string) {
	t.Helper()
	var dashboard struct {
		Templating struct {
			List []struct{ Name, Query string }
		}
		Panels []struct {
			Type, Title string
			Targets     []struct{ Expr string }
		}
	}
	must(t, json.Unmarshal([]byte(read(t, "deploy/grafana/latchkey.json")), &dashboard))
	variables := strings.NewReplacer("$job", "latchkey", "$__rate_interval", "1m")
	for _, panel := range dashboard.Panels {
		if panel.Type != "row" && len(panel.Targets) == 0 {
			t.Errorf("panel %q has no query", panel.Title)
		}
		for _, target := range panel.Targets {
			all = append(all, variables.Replace(target.Expr))
		}
	}
	for _, variable := range dashboard.Templating.List {
		if m := regexp.MustCompile(`^label_values\((\w+), (\w+)\)$`).FindStringSubmatch(variable.Query); m != nil {
			all = append(all, fmt.Sprintf(`%s{%s="latchkey"}`, m[1], m[2]))
		}
	}
	selector := regexp.MustCompile(`\b(etcd|latchkey)_\w+(\{.*?\})?`)
	return append(all, selector.FindAllString(read(t, "deploy/prometheus/alerts.yaml"), -1)...)
}

// A Prometheus with the configuration from docs/operate/monitoring.md has a number for every query.
func TestDashboard(t *testing.T) {
	t.Parallel()
	bin, err := harness.Server()
	must(t, err)
	cluster, err := faults.New(faults.Options{Binary: bin, Nodes: 3, Dir: t.TempDir(), Args: []string{"--initial-splits=m", "--backup-url", t.TempDir()}})
	must(t, err)
	defer cluster.Close()
	start, cancel := context.WithTimeout(t.Context(), harness.LongWait)
	defer cancel()
	must(t, cluster.Start(start))

	nodes := cluster.Endpoints()
	config := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindStringSubmatch(read(t, "docs/operate/monitoring.md"))[1]
	const targets = `["10.0.0.1:2381", "10.0.0.2:2381", "10.0.0.3:2381"]`
	if !strings.Contains(config, targets) {
		t.Fatalf("the page's configuration has other targets:\n%s", config)
	}
	config = strings.NewReplacer(targets, `["`+strings.Join(nodes, `", "`)+`"]`, "15s", "1s").Replace(config)
	addr := startPrometheus(t, t.TempDir(), config)

	etcd := harness.Dial(t, nodes...)
	defer etcd.Close()
	session, err := client.New(etcd).Open(start, 10*time.Minute)
	must(t, err)
	defer session.Close(t.Context())
	all := queries(t)
	for _, query := range all {
		eventually(t, func(ctx context.Context) error {
			// Rates and quantiles need traffic between two scrapes.
			grant, err := session.Acquire(ctx, "ledger")
			if err != nil {
				return err
			}
			if err := grant.Release(ctx); err != nil {
				return err
			}
			return hasNumber(ctx, addr, query)
		})
	}
	t.Logf("%d queries", len(all))
}

// startPrometheus runs Prometheus with a configuration and the shipped rules in dir, and returns its address.
func startPrometheus(t *testing.T, dir, config string) string {
	t.Helper()
	addr := harness.FreeAddr(t)
	must(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "alerts.yaml"), []byte(read(t, "deploy/prometheus/alerts.yaml")), 0o600))
	background(t, exec.Command("prometheus", "--config.file="+filepath.Join(dir, "prometheus.yml"),
		"--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+addr))
	return addr
}

func hasNumber(ctx context.Context, prometheus, query string) error {
	body, err := get(ctx, "http://"+prometheus+"/api/v1/query?query="+url.QueryEscape(query))
	if err != nil {
		return err
	}
	var response struct {
		Data struct{ Result []struct{ Value [2]any } }
	}
	if err := json.Unmarshal(body, &response); err != nil {
		return err
	}
	for _, series := range response.Data.Result {
		if series.Value[1] != "NaN" {
			return nil
		}
	}
	return fmt.Errorf("%s has no value: %s", query, body)
}
