package ports

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-db/latchkey/api"
	"github.com/latchkey-db/latchkey/internal/base/accept"
)

// probeHeaderTimeout bounds the time to read the header of a request for metrics or health.
const probeHeaderTimeout = time.Minute

// Probes serves metrics and health on the metrics listeners, even before the node has joined its cluster.
type Probes struct {
	server  http.Server
	handler atomic.Pointer[http.Handler]
	wg      sync.WaitGroup
}

// ProbesConfig configures Probes.
type ProbesConfig struct {
	// Listeners are the listeners for clients. Probes takes over those with api.MetricsTraffic.
	Listeners []Listener
	// TLS is for the secure listeners.
	TLS     *tls.Config
	Metrics *prometheus.Registry
	// Browsers are the names at which browsers are served until Become.
	Browsers api.BrowserNames
	// Fail is called if a listener fails.
	Fail func(error)
	Log  *slog.Logger
}

// ServeProbes starts serving. The caller must call Close.
func ServeProbes(c ProbesConfig) (*Probes, error) {
	starting, err := api.Starting(c.Metrics, c.Browsers, c.Log)
	if err != nil {
		return nil, err
	}
	p := &Probes{}
	p.handler.Store(&starting)
	p.server = http.Server{
		Handler:           http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { (*p.handler.Load()).ServeHTTP(w, r) }),
		ReadHeaderTimeout: probeHeaderTimeout,
		ErrorLog:          slog.NewLogLogger(c.Log.Handler(), slog.LevelDebug),
	}
	for _, l := range c.Listeners {
		if l.Traffic != api.MetricsTraffic {
			continue
		}
		served := accept.Retrying(l, c.Log)
		if l.Secure {
			config := c.TLS.Clone()
			config.NextProtos = []string{"http/1.1"}
			served = tls.NewListener(served, config)
		}
		p.wg.Go(func() {
			if err := p.server.Serve(served); err != http.ErrServerClosed { //nolint:errorlint // as it is documented
				c.Fail(err)
			}
		})
	}
	return p, nil
}

// Become passes all further requests to the node's server.
func (p *Probes) Become(s *api.Server) error {
	h, err := s.Handler(api.MetricsTraffic)
	if err == nil {
		p.handler.Store(&h)
	}
	return err
}

// Close closes the listeners. Requests in flight may finish until ctx ends.
func (p *Probes) Close(ctx context.Context) {
	if p.server.Shutdown(ctx) != nil {
		_ = p.server.Close()
	}
	p.wg.Wait()
}
