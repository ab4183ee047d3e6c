//! The client of the `Workers` service, which lists workers and controls the work assigned to them.

use futures_util::Stream;
use quorate_api::v1;

use crate::error::Error;
use crate::handle::Handle;
use crate::methods::methods;
use crate::pages::all_pages;

/// The `Workers` and `WorkerHealth` services, which inspect and control assignments. Reads are linearizable.
/// Changes are idempotent, so the client retries them until the deadline.
#[derive(Debug, Clone)]
pub struct Workers {
    handle: Handle,
}

impl Workers {
    quorate_api::with_methods!(Workers, methods);
    quorate_api::with_methods!(Fencing, methods);
    quorate_api::with_methods!(WorkerHealth, methods);

    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle }
    }

    /// Streams all workers that accept assignments. Each page is linearizable; the listing as a whole is not.
    pub fn list_all(&self) -> impl Stream<Item = Result<v1::WorkerInfo, Error>> + Send + use<> {
        let request = v1::ListWorkersRequest::default();
        all_pages!(self.list_workers(request).workers)
    }

    /// Streams all assignments of a worker. Each page is linearizable; the listing as a whole is not.
    pub fn assignments_all(
        &self,
        worker: &v1::WhichWorker,
    ) -> impl Stream<Item = Result<v1::WorkAssignment, Error>> + Send + use<> {
        let request = v1::DescribeWorkerRequest {
            worker: Some(worker.clone()),
            page: None,
        };
        all_pages!(self.describe_worker(request).assignments)
    }
}
