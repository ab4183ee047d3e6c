//! The reads of the `WorkerHealth` service: sick workers, and work that is set aside.

use quorate_api::v1;
use quorate_coordinator::{CollectionId, Fault, SetAsideWork, SickWorker};
use quorate_machine::{Rejection, StateImage};

use super::Malformed;
use super::proto::IntoProto;
use super::read::impl_reads;
use super::vector::assignment::work_to_proto;
use crate::limits::HEALTH_ROWS_MAX;

impl_reads! {
    self, image; // Names the request and the read-only view of the state for the handlers below.

    ListSickWorkersRequest -> ListSickWorkersResponse {
        let later = image.sick_workers().filter(|sick| sick.worker.0 > self.after_worker_id);
        let (workers, more) = first_page(later.map(sick_worker).collect());
        respond { workers, more }
    }

    ListSetAsideWorkRequest -> ListSetAsideWorkResponse {
        let mut all = set_aside_in(image, selected_collection(image, self.collection_id)?);
        let items = all.by_ref().take(HEALTH_ROWS_MAX).map(set_aside_work).collect::<Vec<_>>();
        respond { total: (items.len() + all.count()) as u64, items }
    }
}

/// `None` stands for all collections.
pub(crate) fn selected_collection(image: &StateImage, id: u64) -> Result<Option<CollectionId>, Rejection> {
    match id {
        0 => Ok(None),
        _ => Ok(Some(image.describe_collection_by_id(CollectionId(id))?.id)),
    }
}

fn set_aside_in(image: &StateImage, collection: Option<CollectionId>) -> impl Iterator<Item = SetAsideWork> {
    let all = image.set_aside_work().chain(image.failed_builds());
    all.filter(move |item| collection.is_none_or(|id| item.work.collection() == id))
}

/// Cuts the list between two workers. Also returns whether any were cut off.
fn first_page(mut workers: Vec<v1::SickWorker>) -> (Vec<v1::SickWorker>, bool) {
    workers.sort_by_key(|sick| sick.worker_id);
    let end = workers.get(HEALTH_ROWS_MAX).map(|sick| sick.worker_id);
    workers.retain(|sick| end.is_none_or(|end| sick.worker_id < end));
    (workers, end.is_some())
}

fn sick_worker(sick: SickWorker) -> v1::SickWorker {
    let fault = match sick.fault {
        Fault::Failed => v1::sick_worker::Fault::Failed,
        Fault::Hung => v1::sick_worker::Fault::Hung,
        Fault::Crashed => v1::sick_worker::Fault::Crashed,
    };
    v1::SickWorker {
        worker_id: sick.worker.0,
        work_kind: sick.work_kind.into_proto(),
        fault: fault.into(),
        why: sick.why,
        failures: sick.failures,
        since_ms: sick.since.0,
        retry_at_ms: sick.retry_at.0,
    }
}

fn set_aside_work(item: SetAsideWork) -> v1::SetAsideWork {
    v1::SetAsideWork {
        work: Some(work_to_proto(item.work)),
        failures: item.failures,
        why: item.why,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_never_ends_between_the_entries_of_one_worker() {
        let entry = |at: usize| v1::SickWorker {
            worker_id: at.div_ceil(2) as u64,
            ..Default::default()
        };
        for (count, want) in [(1_000, (1_000, false)), (1_001, (999, true))] {
            let (page, more) = first_page((0..count).map(entry).collect());
            assert_eq!((page.len(), more), want);
        }
    }
}
