//! Tells a row of another build from a row that no member can decode. Only the second kind may be skipped.

use std::collections::BTreeMap;

use quorate_machine::StateImage;
use quorate_types::Member;

use crate::health::report::Report;
use crate::health::reserved_keys::{self, BUILDS, SKIP_UNDECODABLE};
use crate::store::error::StoreError;
use crate::store::handle::KeyStore;
use crate::store::peers::PeerState;

/// The latest report of each other build. It holds for every member with that build, present or not.
#[derive(Default)]
pub(super) struct OtherBuilds(BTreeMap<String, Report>);

enum Finding {
    NoDecoder,
    Decoder(Member),
    Unknown(Member),
}

impl OtherBuilds {
    /// Followers do this too, so that they have the result when they take over.
    pub(super) async fn review(&mut self, store: &KeyStore) -> Result<(), StoreError> {
        if store
            .health
            .state
            .borrow()
            .undecodable()
            .all(|(_, rows)| rows.is_empty())
        {
            store.health.update_quietly(|state| state.awaited_member = None);
            return Ok(());
        }
        let own = store.own_report()?;
        // Read after the report, so that it has the build of every row's writer.
        let image = store.read_local()?.0;
        let newest = own.newest_undecodable();
        let given_up = reserved_keys::get(&image, SKIP_UNDECODABLE).map_or(0, |row| row.mod_revision.0);
        let finding = if newest <= given_up {
            Finding::NoDecoder
        } else {
            self.find(store, &own, &image).await?
        };
        store.health.state.send_if_modified(|state| {
            let before = state.skips_up_to;
            (state.skips_up_to, state.awaited_member) = match finding {
                // A view that is behind may yet find an older row.
                Finding::NoDecoder => (newest.min(own.revision).max(before), None),
                Finding::Decoder(member) => (given_up, Some(format!("the member {} can", member.name))),
                Finding::Unknown(member) => (
                    before,
                    Some(format!(
                        "the member {} runs another build, and is absent or behind",
                        member.name
                    )),
                ),
            };
            before != state.skips_up_to
        });
        Ok(())
    }

    async fn find(
        &mut self,
        store: &KeyStore,
        own: &Report,
        image: &StateImage,
    ) -> Result<Finding, StoreError> {
        let other_build = |member: &Member| {
            let row = reserved_keys::get(image, &format!("{BUILDS}{}", member.name))?;
            Some(String::from_utf8_lossy(&row.value).into_owned()).filter(|build| *build != own.build)
        };
        let mut members = Vec::new();
        for (member, state) in store.ask_peers(|member, _| other_build(member).is_some()).await? {
            let build = match state {
                PeerState::Reported(report) if report.build != own.build => {
                    let known = self.0.entry(report.build.clone()).or_default();
                    if report.revision >= known.revision {
                        known.clone_from(&report);
                    }
                    Some(report.build)
                }
                PeerState::Reported(_) => None,
                PeerState::Absent => other_build(&member),
            };
            members.extend(build.map(|build| (member, build)));
        }
        self.0
            .retain(|known, _| members.iter().any(|(_, build)| build == known));
        let mut finding = Finding::NoDecoder;
        for (member, build) in members {
            match self
                .0
                .get(&build)
                .filter(|report| report.revision >= own.newest_undecodable())
            {
                Some(report) if report.decodes_more_than(own) => return Ok(Finding::Decoder(member)),
                Some(_) => {}
                None => finding = Finding::Unknown(member),
            }
        }
        Ok(finding)
    }
}
