package node

import (
	"log/slog"
	"math"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/latchkey-db/latchkey/internal/test/testcert"
	"github.com/latchkey-db/latchkey/node/config"
)

// expiries returns the expiry metric by its label.
func expiries(t *testing.T, e *env) map[string]float64 {
	t.Helper()
	families, err := e.metrics.Registry.Gather()
	check(t, err)
	all := make(map[string]float64)
	for _, family := range families {
		if family.GetName() == "latchkey_certificate_expiry_timestamp_seconds" {
			for _, m := range family.GetMetric() {
				all[m.GetLabel()[0].GetValue()] = m.GetGauge().GetValue()
			}
		}
	}
	return all
}

func TestCertificateExpiryMetric(t *testing.T) {
	f := testcert.NewFiles(t)
	shown := f.CA.Issue("shown", 90*time.Minute)
	testcert.WritePair(t, f.Path("shown"), shown)
	settings := f.Settings
	settings.ShownCertFile, settings.ShownKeyFile = f.Path("shown.pem"), f.Path("shown.key")
	c := &config.Config{ClientTLS: f.Settings, PeerTLS: settings, ListenPeerURLs: types.URLs{{Scheme: "https"}}}
	e := newEnv(Options{Config: c, Log: slog.New(slog.DiscardHandler)})
	defer e.shutdown.run()
	_, err := e.loadPeerTLS()
	check(t, err)
	if got := expiries(t, e); got["peer"] != float64(shown.Leaf.NotAfter.Unix()) || !math.IsInf(got["client"], 1) {
		t.Errorf("with peer TLS only: %v", got)
	}
	_, err = e.loadClientTLS(&clientListeners{secure: true})
	check(t, err)
	testcert.WritePair(t, f.Path("shown"), f.CA.Issue("shown", 9*time.Hour))
	if got, want := expiries(t, e), float64(f.Server.Leaf.NotAfter.Unix()); got["peer"] != want || got["client"] != want {
		t.Errorf("after a renewal: %v, want %v", got, want)
	}
}
