package health

import (
	"fmt"
	"time"

	"github.com/latchkey-db/latchkey/placement/vitals"
)

// checkCertificates is the only part of a check that reads the time of day.
func (c *checking) checkCertificates(name string, r vitals.Report) {
	for _, port := range labels(r, vitals.CertificateExpiry) {
		if end := r.Series[vitals.CertificateExpiry][port].Value; end < float64(time.Now().Add(certificateNotice).Unix()) {
			c.warnings.add(fmt.Sprintf("the %s certificate of %s, its chain or a trusted CA is not valid after %s", port, name, time.Unix(int64(end), 0).UTC().Format(time.RFC3339)),
				"renew it (see docs/operate/security.md)", name)
		}
	}
}
