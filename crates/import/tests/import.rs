//! Tests of importing real etcd snapshots, intact and damaged. The script `snapshots/record` made them.

#![allow(clippy::unwrap_used)]

use std::convert::Infallible;
use std::io::Cursor;

use bytes::Bytes;
use quorate_import::{ChecksumPolicy, EtcdSnapshot, ImportError, export, read};
use quorate_kv::{
    KvAccess, KvAuthChange, KvImport, KvPassword, KvPasswordKind, KvRange, KvRejection, KvSigningKey, KvUser,
};
use quorate_machine::{Command, Machine, Rejection, StateImage};
use quorate_state::Row;
use quorate_types::limits::KV_LEASE_TTL_S_MAX;
use quorate_types::{Index, Revision};

const ETCD_3_4: &[u8] = include_bytes!("snapshots/etcd-3.4.db");
const ETCD_3_5: &[u8] = include_bytes!("snapshots/etcd-3.5.db");

fn import(file: &[u8], checksum: ChecksumPolicy) -> Result<EtcdSnapshot, ImportError> {
    read(Cursor::new(file), checksum, &mut |_| {})
}

fn image(file: &[u8]) -> StateImage {
    import(file, ChecksumPolicy::Verify).unwrap().image
}

/// Restores a state machine from a snapshot of `image`, as a starting replica does.
fn restore_machine(image: &StateImage) -> Machine {
    image.audit().unwrap();
    let machine = Machine::restore(image.snapshot_records().map(Ok::<_, Infallible>)).unwrap();
    assert_eq!(machine.digest(), image.digest());
    machine
}

/// Reads a key at `revision`, and returns its value, create revision, mod revision and version.
fn get(
    image: &StateImage,
    key: &'static str,
    revision: u64,
) -> Result<Option<(Bytes, u64, u64, u64)>, Rejection> {
    let range = KvRange {
        key: Bytes::from(key),
        revision,
        ..KvRange::default()
    };
    let found = image.kv_range(&range)?.rows.into_iter().next();
    Ok(found.map(|found| {
        let row = found.row;
        (
            row.value.clone(),
            row.create_revision.0,
            row.mod_revision.0,
            row.version,
        )
    }))
}

/// The file with every occurrence of `from` replaced.
fn patched(file: &[u8], from: &[u8], to: &[u8]) -> Vec<u8> {
    let mut patched = file.to_vec();
    for (at, _) in file
        .windows(from.len())
        .enumerate()
        .filter(|(_, found)| *found == from)
    {
        patched[at..at + to.len()].copy_from_slice(to);
    }
    assert!(patched != file);
    patched
}

#[test]
fn keys_and_history_carry_over() {
    for file in [ETCD_3_4, ETCD_3_5] {
        let snapshot = import(file, ChecksumPolicy::Verify).unwrap();
        assert_eq!(
            (snapshot.summary.keys, snapshot.summary.largest_put_bytes),
            (104, 6_005)
        );
        let image = restore_machine(&snapshot.image).image();
        assert_eq!((image.kv_revision().0, image.kv_compacted().0), (11, 6));
        for (key, revision, want) in [
            ("old", 6, Some(("second", 2, 3, 2))),
            ("gone", 6, None),
            ("edited", 6, Some(("before", 6, 6, 1))),
            ("edited", 0, Some(("after", 6, 7, 2))),
            ("many/219", 9, None),
            ("many/219", 10, Some(("value", 10, 10, 1))),
            ("many/219", 0, None),
        ] {
            let want = want
                .map(|(value, create, modified, version)| (Bytes::from(value), create, modified, version));
            assert_eq!(get(&image, key, revision), Ok(want), "{key} at {revision}");
        }
        assert_eq!(get(&image, "large", 0).unwrap().unwrap().0, vec![b'x'; 6_000]);
        assert_eq!(
            get(&image, "old", 5),
            Err(Rejection::Kv(KvRejection::Compacted { floor: 6 }))
        );

        let history: Vec<_> = image.kv_history(Revision(7)).unwrap().collect();
        let sizes: Vec<_> = history
            .iter()
            .map(|set| (set.revision.0, set.changes.len()))
            .collect();
        assert_eq!(sizes, [(7, 1), (8, 1), (9, 1), (10, 120), (11, 20)]);
        assert_eq!(history[0].changes[0].before.as_ref().unwrap().value, "before");
    }
}

#[test]
fn the_compacted_revision_can_be_watched_only_if_the_file_shows_its_deletions() {
    // The compacted revision, 6, shows only a put, so etcd may have dropped deletions from it.
    let image = restore_machine(&image(ETCD_3_5)).image();
    let oldest_watchable = image.kv_history_floor();
    assert_eq!(oldest_watchable, Revision(7));

    let compacted_at = |revision: u64| [&b"CompactRev"[..], &revision.to_be_bytes()].concat();
    let file = patched(ETCD_3_5, &compacted_at(6), &compacted_at(11));
    let image = restore_machine(&import(&file, ChecksumPolicy::Skip).unwrap().image).image();
    assert_eq!(image.kv_compacted(), Revision(11));
    let history: Vec<_> = image.kv_history(Revision(11)).unwrap().collect();
    let deletions = history[0].changes.iter().filter(|change| change.after.is_none());
    assert_eq!((history.len(), deletions.count()), (1, 20));
}

#[test]
fn leases_users_and_roles_carry_over() {
    for file in [ETCD_3_4, ETCD_3_5] {
        let image = restore_machine(&image(file)).image();
        let leases: Vec<_> = image.kv_leases().iter().collect();
        assert_eq!((leases.len(), leases[0].ttl_s), (1, 600));
        assert!(image.kv_lease_keys(leases[0].grant.lease).eq([&"leased".into()]));

        let auth = image.kv_auth();
        assert!(auth.is_on());
        assert!(
            auth.users()
                .map(|(name, _)| name)
                .eq(["alice", "certified", "root"])
        );
        let (alice, cert_user) = (auth.user("alice").unwrap(), auth.user("certified").unwrap());
        let password = alice.password.as_ref().unwrap();
        assert_eq!((password.kind, password.rounds), (KvPasswordKind::Bcrypt, 4));
        assert_eq!(alice.roles, ["reader"]);
        assert!(cert_user.no_password && cert_user.password.is_none());
        let permissions = auth.role("reader").unwrap().iter();
        let permissions: Vec<_> = permissions
            .map(|grant| (grant.access, &grant.key[..], &grant.range_end[..]))
            .collect();
        let want: [(_, &[u8], &[u8]); 2] = [
            (KvAccess::ReadWrite, b"edited", b""),
            (KvAccess::Read, b"many/", b"many0"),
        ];
        assert_eq!(permissions, want);
    }
}

#[test]
fn the_same_file_gives_the_same_state() {
    assert_eq!(image(ETCD_3_5).digest(), image(ETCD_3_5).digest());
    assert_ne!(image(ETCD_3_5).digest(), image(ETCD_3_4).digest());
}

#[test]
fn the_token_signing_secret_is_not_imported_and_can_be_set_only_once() {
    let mut machine = restore_machine(&image(ETCD_3_5));
    assert_eq!(machine.image().kv_auth().signing_key(), None);
    let signing_key = |byte| KvSigningKey(Bytes::from(vec![byte; 32]));
    for (index, byte) in [(2, 1), (3, 2)] {
        let command = Command::from(KvAuthChange::InitSigningKey {
            signing_key: signing_key(byte),
        });
        let applied = machine.apply(Index(index), &command.encode(0, None)).unwrap();
        assert!(applied.outcome.is_ok());
        assert_eq!(machine.image().kv_auth().signing_key(), Some(&signing_key(1)));
    }
}

#[test]
fn a_revision_bump_compacts_all_history_and_keeps_keys_leases_and_users() {
    let before = image(ETCD_3_5);
    assert!(before.clone().with_bumped_revisions(u64::MAX).is_none());
    assert!(
        before
            .clone()
            .with_bumped_revisions(i64::MAX.cast_unsigned() - 20)
            .is_none()
    );
    let after = restore_machine(&before.clone().with_bumped_revisions(1_000).unwrap()).image();
    assert_eq!((after.kv_revision().0, after.kv_compacted().0), (1_011, 1_011));
    assert_eq!(get(&after, "edited", 0), get(&before, "edited", 0));
    assert!(after.kv_history(Revision(12)).is_err());
    assert!(after.kv_leases().iter().eq(before.kv_leases().iter()));
    assert!(after.kv_auth().users().eq(before.kv_auth().users()));
    assert_eq!(after.revision().0, before.revision().0 + 1_000);
    assert!(after.history(before.revision().next()).is_err());
    assert!(after.describe_database("").is_ok());
}

#[test]
fn a_file_without_a_checksum_imports_only_if_the_check_is_skipped() {
    let database = &ETCD_3_5[..ETCD_3_5.len() - 32];
    assert!(matches!(
        import(database, ChecksumPolicy::Verify),
        Err(ImportError::NoChecksum)
    ));
    let (unchecked, checked) = (
        import(database, ChecksumPolicy::Skip),
        import(ETCD_3_5, ChecksumPolicy::Verify),
    );
    let identity = |snapshot: EtcdSnapshot| (snapshot.image.digest(), snapshot.sha256);
    assert_eq!(identity(unchecked.unwrap()), identity(checked.unwrap()));
}

#[test]
fn a_key_whose_lease_is_missing_is_kept() {
    let lease = image(ETCD_3_5).kv_leases().iter().next().unwrap().grant.lease;
    // The end of the key's record: its value, and the field with its lease.
    let record = |lease: i64| {
        let mut record = b"yes".to_vec();
        prost::encoding::int64::encode(6, &lease, &mut record);
        record
    };
    let file = patched(ETCD_3_5, &record(lease), &record(lease ^ 1));
    let snapshot = import(&file, ChecksumPolicy::Skip).unwrap();
    assert_eq!(snapshot.summary.missing_leases, [lease ^ 1]);
    let image = restore_machine(&snapshot.image).image();
    assert_eq!(image.kv_lease(lease ^ 1).unwrap().ttl_s, KV_LEASE_TTL_S_MAX);
    assert!(image.kv_lease_keys(lease ^ 1).eq([&"leased".into()]));
}

#[test]
fn auth_data_that_would_disable_auth_or_lock_users_out_is_rejected() {
    for (from, to, want) in [
        ("$2a$04$", "$2a$15$", "\"alice\" has bcrypt cost 15"),
        ("authUsers", "authUsert", "no bucket `authUsers`"),
        ("authEnabled", "authEnablee", "authentication settings"),
        ("authEnabled\x01", "authEnabled\x02", "authentication settings"),
        ("root", "roou", "no root user"),
    ] {
        let file = patched(ETCD_3_5, from.as_bytes(), to.as_bytes());
        let error = import(&file, ChecksumPolicy::Skip).unwrap_err().to_string();
        assert!(error.contains(want), "{to:?}: {error}");
    }
}

#[test]
fn a_truncated_file_is_rejected_even_without_the_checksum() {
    for length in (0..ETCD_3_5.len() - 32).step_by(509).chain([4_096 + 32]) {
        for checksum in [ChecksumPolicy::Verify, ChecksumPolicy::Skip] {
            let result = import(&ETCD_3_5[..length], checksum);
            assert!(matches!(result, Err(ImportError::Truncated { .. })), "{length}");
        }
    }
}

/// Without the checksum, damage to a value or a free page goes unnoticed, but the state must still be usable.
#[test]
fn a_changed_byte_is_rejected_or_gives_a_usable_state() {
    let is_page_header = |at: &usize| at % 4_096 < 32;
    let positions = (0..ETCD_3_5.len()).filter(|at| is_page_header(at) || at % 131 == 0);
    let (mut rejected, mut accepted) = (0, 0);
    for at in positions {
        let mut file = ETCD_3_5.to_vec();
        file[at] ^= 1 << (at % 8);
        assert!(import(&file, ChecksumPolicy::Verify).is_err(), "byte {at}");
        match import(&file, ChecksumPolicy::Skip) {
            Ok(snapshot) => {
                restore_machine(&snapshot.image);
                accepted += 1;
            }
            Err(error) => {
                assert!(!error.to_string().contains('\n'), "byte {at}: {error}");
                rejected += 1;
            }
        }
    }
    assert!(
        rejected > 100 && accepted > 100,
        "{rejected} rejected, {accepted} accepted"
    );
}

#[test]
fn a_cycle_of_pages_is_rejected() {
    let mut file = ETCD_3_5.to_vec();
    let (pages, _) = file.as_chunks_mut::<4_096>();
    for page in pages.iter_mut().filter(|page| page[8..10] == [1, 0]) {
        // A branch page's first child becomes the page itself.
        page.copy_within(..8, 24);
    }
    let error = import(&file, ChecksumPolicy::Skip).unwrap_err().to_string();
    assert!(error.contains("is used twice"), "{error}");
}

/// The state after an export and an import, and the users who lost their passwords.
fn round_trip(before: &StateImage) -> (StateImage, Vec<String>) {
    let mut file = Cursor::new(Vec::new());
    let exported = export(before, &mut file, &mut |_| {}).unwrap();
    assert_eq!(exported.bytes, file.get_ref().len() as u64);
    (image(file.get_ref()), exported.lost_passwords)
}

/// Everything in `image` that an etcd client can read.
fn contents(image: &StateImage) -> impl PartialEq {
    let all = |revision| KvRange {
        key: "\0".into(),
        range_end: "\0".into(),
        revision,
        ..KvRange::default()
    };
    let (compacted, auth) = (image.kv_compacted(), image.kv_auth());
    let rows = [compacted.0, 0].map(|revision| image.kv_range(&all(revision)).unwrap().rows);
    let history = Vec::from_iter(image.kv_history(compacted.next()).unwrap());
    let leases = Vec::from_iter(
        image
            .kv_leases()
            .iter()
            .map(|lease| (lease.grant.lease, lease.ttl_s)),
    );
    let roles = Vec::from_iter(auth.roles().map(|name| (name, auth.role(name))));
    let auth = (auth.is_on(), auth.revision(), Vec::from_iter(auth.users()), roles);
    (image.kv_revision(), compacted, rows, history, leases, auth)
}

/// Builds a state from puts of `keys` keys, two in each revision, followed by one deletion.
fn generate_state(keys: u64, value_bytes: usize, compacted: u64) -> StateImage {
    let mut import = KvImport::new(Revision(compacted));
    for number in 0..keys {
        let revision = Revision(2 + number / 2);
        let row = Row {
            value: vec![7; value_bytes].into(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            lease: -5,
        };
        import.change(revision, format!("{}", keys - number).into(), Some(row));
    }
    import.change(Revision(2 + keys.div_ceil(2)), "1".into(), None);
    import.mark_compacted_revision_complete();
    import.lease(-5, 60);
    import.lease(5, 9);
    import.auth(false, 1);
    StateImage::imported(import)
}

#[test]
fn an_export_imports_as_the_same_state() {
    let cases = [
        ("etcd 3.4", image(ETCD_3_4)),
        ("etcd 3.5", image(ETCD_3_5)),
        (
            "bumped revisions",
            image(ETCD_3_5).with_bumped_revisions(1_000).unwrap(),
        ),
        ("two levels of branch pages", generate_state(300, 5_000, 0)),
        ("leaves overflow one branch page", generate_state(123, 5_000, 0)),
        ("compacted in the middle", generate_state(1_000, 0, 200)),
        ("compacted at the deletion", generate_state(10, 1, 7)),
    ];
    for (case, before) in cases {
        let (after, lost_passwords) = round_trip(&before);
        assert!(contents(&after) == contents(&before), "{case}");
        assert!(lost_passwords.is_empty(), "{case}");
    }
    let (empty, _) = round_trip(&Machine::genesis().image());
    assert_eq!((empty.kv_revision(), empty.kv_key_count()), (Revision(1), 0));
}

#[test]
fn a_password_that_is_not_bcrypt_is_reported_and_matches_nothing() {
    let password = KvPassword {
        kind: KvPasswordKind::Pbkdf2HmacSha512,
        rounds: 1,
        salt: "salt".into(),
        hash: "hash".into(),
    };
    let user = KvUser {
        password: Some(password),
        ..KvUser::default()
    };
    let mut import = KvImport::new(Revision(0));
    import.user("alice".to_owned(), user);
    let (after, lost_passwords) = round_trip(&StateImage::imported(import));
    assert_eq!(lost_passwords, ["alice"]);
    assert_eq!(after.kv_auth().user("alice"), Some(&KvUser::default()));
}
