//! Downloads a backup from the leader.
//!
//! A broken stream is an error. The download cannot resume on another replica, whose file for the same state
//! has different bytes. The checksums are verified when the file is read, not here.

use futures_util::FutureExt;
use quorate_api::v1;
use quorate_api::v1::save_snapshot_response::Part;
use quorate_host::TrafficCounter;
use tonic::Streaming;

use crate::call::{CallOptions, SideEffect, Target};
use crate::error::{Error, Outcome};
use crate::handle::Handle;
use crate::status_text::describe_status;

/// The `Snapshots` service, which downloads backups.
#[derive(Debug, Clone)]
pub struct Snapshots {
    handle: Handle,
}

/// A backup that is being downloaded.
#[derive(Debug)]
pub struct SnapshotDownload {
    /// Keeps the client and its connection open.
    handle: Handle,
    summary: v1::SnapshotSummary,
    stream: Streaming<v1::SaveSnapshotResponse>,
    traffic: TrafficCounter,
}

impl Snapshots {
    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle }
    }

    /// Starts a backup of the current state. The client's deadline applies to the start. After that the
    /// download times out only if it stalls for that long.
    pub async fn save(&self) -> Result<SnapshotDownload, Error> {
        let options = CallOptions::new(
            "/quorate.v1.Snapshots/Save",
            Target::Leader,
            SideEffect::None,
            self.handle.call_timeout(),
        );
        let call = self.handle.core().caller.call_with(options, |transport| {
            let request = options.request(v1::SaveSnapshotRequest {});
            async move {
                let traffic = transport.traffic.clone();
                let response = v1::snapshots_client::SnapshotsClient::new(transport)
                    .save(request)
                    .await?;
                Ok(response.map(|stream| (stream, traffic)))
            }
            .boxed()
        });
        let (stream, traffic) = call.await?.into_inner();
        let mut download = SnapshotDownload {
            handle: self.handle.clone(),
            summary: v1::SnapshotSummary::default(),
            stream,
            traffic,
        };
        match download.next_message().await? {
            Some(Part::Summary(summary)) => download.summary = summary,
            _ => return Err(Error::protocol("the backup stream did not start with a summary")),
        }
        Ok(download)
    }
}

impl SnapshotDownload {
    /// Returns a summary of the backup's contents.
    #[must_use]
    pub fn summary(&self) -> &v1::SnapshotSummary {
        &self.summary
    }

    /// Returns the next chunk of the file, or `None` after the last. Fails with [`Error::Unavailable`] if the
    /// replica disconnects or stops sending. Discard the chunks received so far.
    pub async fn chunk(&mut self) -> Result<Option<Vec<u8>>, Error> {
        match self.next_message().await? {
            Some(Part::Chunk(chunk)) => Ok(Some(chunk)),
            Some(Part::Summary(_)) => Err(Error::protocol("the backup stream contains a second summary")),
            None => Ok(None),
        }
    }

    async fn next_message(&mut self) -> Result<Option<Part>, Error> {
        let broken = |why: String| Error::Unavailable {
            outcome: Outcome::NotExecuted,
            why: format!("the backup was interrupted: {why}"),
        };
        let call_timeout = self.handle.call_timeout();
        match self
            .traffic
            .unless_stalled(call_timeout, self.stream.message())
            .await
        {
            Some(Ok(Some(message))) => match message.part {
                Some(part) => Ok(Some(part)),
                None => Err(Error::protocol(
                    "the backup stream contains a message that this client does not support",
                )),
            },
            Some(Ok(None)) => Ok(None),
            Some(Err(status)) => Err(broken(describe_status(&status))),
            None => Err(broken(format!("received no data for {call_timeout:?}"))),
        }
    }
}
