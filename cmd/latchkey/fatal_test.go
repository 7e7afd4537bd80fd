package main

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"os"
	"strings"
	"testing"
)

func TestFatalErrorGoesToTheLogOutputs(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	for flag, text := range map[string]string{"--auth-token=jwt": "read --auth-token", "--max-txn-ops=x": "for --max-txn-ops"} {
		dir := t.TempDir()
		stderr, err := os.OpenFile(dir+"/stderr", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		must(t, err)
		var stdout bytes.Buffer
		outputs := "--log-outputs=stderr,stdout," + dir + "/log," + dir + "/stderr"
		if run(true, nodeFlags(dir+"/data", flag, outputs, "--log-format=json", "--log-level=fatal"), nil, &stdout, stderr) == 0 {
			t.Fatal("the node started")
		}
		must(t, stderr.Close())
		printed, err := os.ReadFile(dir + "/stderr")
		if must(t, err); strings.Count(string(printed), text) != 1 {
			t.Errorf("%s: standard error has %q", flag, printed)
		}
		logged, _ := os.ReadFile(dir + "/log")
		for _, output := range [][]byte{logged, stdout.Bytes(), printed} {
			var record struct{ Level, Error string }
			if json.Unmarshal(output, &record) != nil || record.Level != "ERROR" || !strings.Contains(record.Error, text) {
				t.Errorf("%s: an output has %q", flag, output)
			}
		}
	}
}

func TestFatalErrorIsPlainUnlessStandardErrorHasAJSONLog(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	for _, flags := range [][]string{{"--log-format=console"}, {"--log-format=json", "--log-outputs=stdout"}} {
		var stdout, stderr bytes.Buffer
		code := run(true, nodeFlags(t.TempDir(), append(flags, "--max-txn-ops=x")...), nil, &stdout, &stderr)
		if got := stderr.String(); code != exitUsage || !strings.HasPrefix(got, "latchkey: ") || strings.Count(got, "\n") != 1 {
			t.Errorf("%s: exit code %d, and standard error has %q", flags, code, got)
		}
	}
}
