//! Backups: the leader's state as the bytes of one file.
//!
//! Promises: the first chunk comes from a replica that led when it was asked; a stream that breaks is an error, never an
//! end. Left out on purpose: going on elsewhere, because another replica's file of the same state has other bytes, and
//! checking the file, which its reader does.

use futures_util::FutureExt;
use quorate_api::v1;
use quorate_api::v1::save_snapshot_response::Part;
use tokio::time::timeout;
use tonic::{Response, Streaming};

use crate::call::{Effect, Plan, Target, words};
use crate::client::Client;
use crate::error::{Error, Outcome};

/// The `Snapshots` service.
#[derive(Debug, Clone)]
pub struct Snapshots {
    client: Client,
}

/// A backup that is being downloaded.
#[derive(Debug)]
pub struct Saving {
    /// Held, so that the connection lives on.
    client: Client,
    summary: v1::SnapshotSummary,
    stream: Streaming<v1::SaveSnapshotResponse>,
}

impl Snapshots {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    /// Starts a backup of the current state. The client's deadline applies to the start and then to each
    /// chunk separately.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn save(&self) -> Result<Saving, Error> {
        let plan = Plan::new(
            "/quorate.v1.Snapshots/Save",
            Target::Leader,
            Effect::None,
            self.client.patience(),
        );
        let answer = self.client.core().call_with(plan, |wire| {
            let request = plan.request(v1::SaveSnapshotRequest {});
            async move {
                v1::snapshots_client::SnapshotsClient::new(wire)
                    .save(request)
                    .await
            }
            .boxed()
        });
        let answer: Response<Streaming<v1::SaveSnapshotResponse>> = answer.await?;
        let mut saving = Saving {
            client: self.client.clone(),
            summary: v1::SnapshotSummary::default(),
            stream: answer.into_inner(),
        };
        match saving.part().await? {
            Some(Part::Summary(summary)) => saving.summary = summary,
            _ => return Err(Error::protocol("the backup stream did not start with a summary")),
        }
        Ok(saving)
    }
}

impl Saving {
    /// Returns a summary of the backup's contents.
    #[must_use]
    pub fn summary(&self) -> &v1::SnapshotSummary {
        &self.summary
    }

    /// Returns the next chunk of the file, or `None` after the last.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the replica disconnects or stops sending. Discard the chunks received so
    /// far.
    pub async fn chunk(&mut self) -> Result<Option<Vec<u8>>, Error> {
        match self.part().await? {
            Some(Part::Chunk(chunk)) => Ok(Some(chunk)),
            Some(Part::Summary(_)) => Err(Error::protocol("the backup stream contains a second summary")),
            None => Ok(None),
        }
    }

    async fn part(&mut self) -> Result<Option<Part>, Error> {
        let broken = |why: String| Error::Unavailable {
            outcome: Outcome::NotExecuted,
            why: format!("the backup was interrupted: {why}"),
        };
        let patience = self.client.patience();
        match timeout(patience, self.stream.message()).await {
            Ok(Ok(Some(message))) => match message.part {
                Some(part) => Ok(Some(part)),
                None => Err(Error::protocol(
                    "the backup stream contains a message that this client does not support",
                )),
            },
            Ok(Ok(None)) => Ok(None),
            Ok(Err(status)) => Err(broken(words(&status))),
            Err(_) => Err(broken(format!("received no data for {patience:?}"))),
        }
    }
}
