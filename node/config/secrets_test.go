package config

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
)

func TestErrorsShowNoSecret(t *testing.T) {
	for line, want := range map[string]string{
		"--initial-cluster-token= hunter2":                             "position 2",
		"--name --initial-cluster-token hunter2":                       "position 3",
		"initial-cluster-token=hunter2":                                "did you mean --initial-cluster-token?",
		"--election-timeout --initial-cluster-token=hunter2":           "milliseconds",
		"--listen-peer-urls=http://ann:hunter2@a.test:1":               "http://xxxxx@a.test:1",
		"--listen-peer-urls=ftp://ann:hunter2@127.0.0.1:1":             "scheme",
		"--listen-peer-urls=ann:hunter2@127.0.0.1:1":                   "xxxxx@127.0.0.1:1",
		"--listen-peer-urls=http://ann:hunter2/x@127.0.0.1:1":          "malformed",
		"--initial-cluster=default=http://ann:hunter2,x@a:1":           "--initial-cluster",
		"--initial-cluster=default=http://ann:hunter2@a.test:1":        "http://xxxxx@a.test:1",
		"--peer-verify-client-san --peer-skip-client-san-verification": "mutually exclusive",
	} {
		_, err := Parse(strings.Fields(line), nil)
		if err == nil || strings.Contains(err.Error(), "hunter2") || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", line, err, want)
		}
	}
}

func TestLogShowsNoCredentials(t *testing.T) {
	const url = "http://ann:hunter2@a.test:1"
	for _, format := range []string{"json", "console"} {
		c, err := Parse([]string{"--log-format", format}, nil)
		if err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		slog.New(c.logHandler(&out)).With(slog.String("own", url)).
			Warn("at "+url, slog.Any("urls", []string{url}), slog.Any("error", errors.New(url)), slog.Any("typed", mustURLs(url)))
		if got := out.String(); strings.Contains(got, "hunter2") || strings.Count(got, "http://xxxxx@a.test:1") != 5 {
			t.Errorf("%s: %s", format, got)
		}
	}
}
