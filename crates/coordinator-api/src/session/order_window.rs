//! Limits the orders that a pool worker has not read yet, because each `kept_alive` waits behind them.

use std::num::NonZeroU64;

use quorate_api::v1;
use tonic::metadata::MetadataMap;

use crate::convert::Malformed;

const HEADER: &str = "quorate-order-window";

/// The default has no limit, for a worker that sends no receipts.
#[derive(Clone, Copy, Default)]
pub(crate) struct OrderWindow {
    size: Option<NonZeroU64>,
    sent: u64,
    read: u64,
}

impl OrderWindow {
    pub(crate) fn from_headers(headers: &MetadataMap) -> Result<Self, Malformed> {
        let size = headers
            .get(HEADER)
            .map(|size| size.to_str().unwrap_or_default().parse());
        let size = size
            .transpose()
            .map_err(|_| Malformed::new(HEADER, "must be a positive number"))?;
        Ok(Self {
            size,
            ..Self::default()
        })
    }

    pub(super) fn is_open(&self) -> bool {
        self.size.is_none_or(|size| self.sent - self.read < size.get())
    }

    pub(super) fn on_sent(&mut self) {
        self.sent += 1;
    }

    pub(super) fn is_receipt(&self, report: &v1::RunReport) -> bool {
        self.size.is_some() && report.key.is_empty() && report.state() != v1::run_report::State::Stopped
    }

    pub(super) fn on_receipt(&mut self, read: u64) {
        self.read = read.clamp(self.read, self.sent);
    }
}
