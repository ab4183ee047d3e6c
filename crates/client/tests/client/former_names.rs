//! Code written against the former names of renamed items still compiles.

#![allow(deprecated)]

use quorate_client::{Answer, Catalog, CatalogStanding, Error, PendingWrite, Saving, SnapshotDownload};

const _: fn(Saving) -> SnapshotDownload = |download| download;
const _: fn(Answer<u64>) -> PendingWrite<u64> = |write| write;
const _: fn(&Catalog) -> Result<CatalogStanding, Error> = |catalog| {
    let CatalogStanding { revision, age } = catalog.standing();
    Ok(CatalogStanding { revision, age })
};
const _: Option<<quorate_client::v1::AllocIdRequest as quorate_client::Numbered>::Answer> = None;

fn _numbers_a_write<T: quorate_client::Numbered>(write: T, id: quorate_client::v1::RequestId) -> T {
    write.numbered(id)
}
