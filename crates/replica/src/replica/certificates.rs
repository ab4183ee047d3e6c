//! The warnings and metrics about the expiry of TLS certificates.

use quorate_host::CertificateExpiry;

use super::handle::Replica;
use crate::base::metrics::Gauge;

impl Replica {
    fn certificate_expiries(&self) -> Vec<CertificateExpiry> {
        self.inner()
            .certificates
            .get()
            .map_or_else(Vec::new, |expiries| expiries())
    }

    pub(super) fn certificate_warnings(&self) -> Vec<String> {
        let expiries = self.certificate_expiries().into_iter();
        let mut warnings: Vec<_> = expiries.filter_map(|expiry| expiry.warning).collect();
        // The two ports can share a CA.
        warnings.sort();
        warnings.dedup();
        warnings
    }

    pub(super) fn certificate_gauges(&self) -> [Gauge; 2] {
        let first = self.certificate_expiries().iter().map(|expiry| expiry.at_s).min();
        [
            Gauge::single(
                "certificate_expiry_timestamp_seconds",
                "When the first of the TLS certificates in use and their issuers expires, as Unix time; 0 without any",
                first.unwrap_or(0) as f64,
            ),
            Gauge::single(
                "certificates_expiring",
                "Number of those certificates that have less than 30 days and less than a quarter of their life left",
                self.certificate_warnings().len() as f64,
            ),
        ]
    }
}
