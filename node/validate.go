package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/ports"
	"github.com/latchkey-db/latchkey/node/startup"
)

// Severity says what a finding means for a start.
type Severity string

const (
	// SeverityError means that a start would fail.
	SeverityError Severity = "error"
	// SeverityWarning means that the node would start, but may not work as intended.
	SeverityWarning Severity = "warning"
	// SeverityNote is expected while the old server runs, or before the first start.
	SeverityNote Severity = "note"
)

// Finding is one result of Validate.
type Finding struct {
	Severity Severity
	Err      error
}

// validation collects findings. It runs the steps of a start that only read.
type validation struct {
	config   *config.Config
	log      *slog.Logger
	findings []Finding
}

// Validate runs the checks of a start, in the same order, for the current user. It changes no file and contacts no
// peer or backup destination. Another server may hold the ports and the data directory.
func Validate(c *config.Config) []Finding {
	v := &validation{config: c}
	v.log = slog.New(warningHandler{validation: v})
	for _, err := range c.Problems {
		v.add(SeverityError, err)
	}
	for _, w := range c.Warnings {
		v.warn("%s: %s", w.Setting, w.Text)
	}
	for _, name := range c.LogFiles() {
		if err := checkAppendable(name); err != nil {
			v.add(SeverityError, fmt.Errorf("open log output: %w", err))
		}
	}
	v.checkBackups()
	v.checkListeners()
	id := v.checkDirectory()
	tracer, err := startTracer(c, v.log)
	v.add(SeverityError, err)
	stopTracer(tracer)
	report := ports.Report{
		Error:   func(err error) { v.add(SeverityError, err) },
		Warning: func(err error) { v.add(SeverityWarning, err) },
	}
	ports.CheckClientTLS(c, v.log, report)
	_, err = readTokens(c, v.log)
	v.add(SeverityError, err)
	ports.CheckPeerTLS(c, id == nil || id.ChecksAddresses, v.log, report)
	startup.WarnOfEmptyCluster(c, v.log)
	return v.findings
}

// add records a finding, unless err is nil.
func (v *validation) add(s Severity, err error) {
	if err != nil {
		v.findings = append(v.findings, Finding{s, err})
	}
}

func (v *validation) warn(format string, args ...any) {
	v.add(SeverityWarning, fmt.Errorf(format, args...))
}

func (v *validation) checkBackups() {
	_, err := openDestination(v.config.Backup)
	v.add(SeverityError, err)
	if to := v.config.Backup.To; to != nil && to.Bucket == "" {
		if err := checkCreatable(to.Path); err != nil {
			v.warn("backups to --backup-url would fail, and a new cluster may wait for that destination instead of serving: %w", err)
		}
	}
}

// warningHandler turns the warnings that the steps of a start log into findings.
type warningHandler struct {
	validation *validation
	attrs      string
}

// Enabled implements slog.Handler.
func (warningHandler) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelWarn }

// Handle implements slog.Handler.
func (h warningHandler) Handle(_ context.Context, r slog.Record) error {
	var text strings.Builder
	text.WriteString(r.Message + h.attrs)
	for a := range r.Attrs {
		text.WriteString(" " + a.String())
	}
	h.validation.add(SeverityWarning, errors.New(text.String()))
	return nil
}

// WithAttrs implements slog.Handler.
func (h warningHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	for _, a := range attrs {
		h.attrs += " " + a.String()
	}
	return h
}

// WithGroup implements slog.Handler.
func (h warningHandler) WithGroup(string) slog.Handler { return h }
