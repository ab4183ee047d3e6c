//! Reloads the TLS configuration when its files change.
//!
//! New connections use a change within [`RELOAD_INTERVAL`]. Invalid files change nothing, and are logged
//! once. Changes are detected by content, not by modification time, so symbolic links into a directory that
//! is swapped (a mounted secret) work like other files. The owner must run [`Reloader::reload_forever`].

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use quorate_host::CertificateExpiry;
use rustls::pki_types::UnixTime;
use tokio::time::sleep;

use crate::certificate::{CertificateInfo, unix_seconds};
use crate::error::{FileKind, TlsError};
use crate::expiry::{DAY_S, WARNING_DAYS, expiry, needed_certificates};
use crate::pem::PemFile;
use crate::rules::LoadedRules;

/// The interval at which the files are checked for changes.
pub const RELOAD_INTERVAL: Duration = Duration::from_secs(3);

type Build<M> = Box<dyn Fn(&[PemFile], UnixTime) -> Result<M, TlsError> + Send + Sync>;

pub(crate) trait Reloadable: Send + Sync + 'static {
    fn certificate(&self) -> Option<&CertificateInfo>;

    /// The rules through which established connections learn of a change. They outlive a reload.
    fn rules(&self) -> Vec<&LoadedRules> {
        Vec::new()
    }
}

pub(crate) struct Reloader<M> {
    files: Vec<(FileKind, PathBuf)>,
    build: Build<M>,
    current: ArcSwap<M>,
    /// Earliest expiry first. It is outside `state`, which stays locked while a file system hangs.
    needed: ArcSwap<Vec<CertificateInfo>>,
    state: Mutex<ReloadState>,
}

struct ReloadState {
    in_use: Vec<PemFile>,
    /// Why the current files cannot be used, and whether that has been logged.
    last_error: Option<(String, bool)>,
    days_warned: Option<i64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReloadEvent {
    /// A new configuration is in use, with this certificate.
    Loaded(Option<CertificateInfo>),
    /// The new files cannot be used, so the previous configuration stays in use.
    Invalid(String),
    /// The first of the needed certificates expires in this many days. Negative if it has expired.
    Expires(CertificateInfo, i64),
}

impl<M: Reloadable> Reloader<M> {
    pub(crate) fn load(
        files: Vec<(FileKind, PathBuf)>,
        build: Build<M>,
        now: UnixTime,
    ) -> Result<Self, TlsError> {
        Self::with_contents(read(&files)?, build, now)
    }

    /// Starts with contents that need not be on disk yet.
    pub(crate) fn with_contents(
        in_use: Vec<PemFile>,
        build: Build<M>,
        now: UnixTime,
    ) -> Result<Self, TlsError> {
        let files = in_use
            .iter()
            .map(|content| (content.file, content.path.clone()))
            .collect();
        let current = ArcSwap::from_pointee(build(&in_use, now)?);
        let needed = ArcSwap::from_pointee(needed_certificates(&in_use));
        let state = Mutex::new(ReloadState {
            in_use,
            last_error: None,
            days_warned: None,
        });
        Ok(Self {
            files,
            build,
            current,
            needed,
            state,
        })
    }

    pub(crate) fn current(&self) -> Arc<M> {
        self.current.load_full()
    }

    pub(crate) fn expiries(&self) -> Vec<CertificateExpiry> {
        let now = UnixTime::now();
        self.needed.load().iter().map(|info| expiry(info, now)).collect()
    }

    /// Logs the certificate in use, and then reloads the files periodically until the future is dropped.
    pub(crate) async fn reload_forever(self: Arc<Self>) {
        log_event(ReloadEvent::Loaded(self.current().certificate().cloned()));
        loop {
            let this = Arc::clone(&self);
            // A file system can hang, which must not block the runtime's threads.
            let reloaded = tokio::task::spawn_blocking(move || this.reload(UnixTime::now())).await;
            reloaded.unwrap_or_default().into_iter().for_each(log_event);
            let current = self.current();
            for rules in current.rules() {
                rules.refresh().await;
            }
            sleep(RELOAD_INTERVAL).await;
        }
    }

    /// Reads the files, and switches to them if they have changed and are valid.
    pub(crate) fn reload(&self, now: UnixTime) -> Vec<ReloadEvent> {
        let mut state = self.state.lock();
        let mut events = Vec::new();
        let found = read(&self.files).and_then(|found| {
            let is_new = found != state.in_use;
            let built = is_new.then(|| (self.build)(&found, now)).transpose()?;
            Ok(built.map(|config| (config, found)))
        });
        match found {
            Ok(None) => state.last_error = None,
            Ok(Some((config, found))) => {
                events.push(ReloadEvent::Loaded(config.certificate().cloned()));
                self.current.store(Arc::new(config));
                for rules in self.current().rules() {
                    rules.announce_change();
                }
                self.needed.store(Arc::new(needed_certificates(&found)));
                *state = ReloadState {
                    in_use: found,
                    last_error: None,
                    days_warned: None,
                };
            }
            Err(error) => {
                let line = error.line();
                // Files are replaced one at a time, so a single failure may be transient. Report an error
                // only when it occurs twice in a row.
                let repeated = state.last_error.take().filter(|(before, _)| *before == line);
                if matches!(repeated, Some((_, false))) {
                    events.push(ReloadEvent::Invalid(line.clone()));
                }
                state.last_error = Some((line, repeated.is_some()));
            }
        }
        events.extend(self.expiry_warning(&mut state, now));
        events
    }

    fn expiry_warning(&self, state: &mut ReloadState, now: UnixTime) -> Option<ReloadEvent> {
        let needed = self.needed.load();
        let info = needed.first()?;
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let days = (unix_seconds(info.not_after) - now).div_euclid(DAY_S);
        let is_due = days <= WARNING_DAYS && state.days_warned.replace(days) != Some(days);
        is_due.then(|| ReloadEvent::Expires(info.clone(), days))
    }
}

fn read(files: &[(FileKind, PathBuf)]) -> Result<Vec<PemFile>, TlsError> {
    files
        .iter()
        .map(|(file, path)| PemFile::read(*file, path))
        .collect()
}

fn log_event(event: ReloadEvent) {
    match event {
        ReloadEvent::Loaded(Some(CertificateInfo {
            subject,
            serial,
            not_after,
            ..
        })) => tracing::info!(subject, serial, %not_after, "loaded the TLS certificate"),
        ReloadEvent::Loaded(None) => tracing::debug!("loaded the TLS CA; no certificate is configured"),
        ReloadEvent::Invalid(why) => {
            tracing::warn!(
                why,
                "the changed TLS files are invalid; the previous ones stay in use"
            );
        }
        ReloadEvent::Expires(info, days) if days < 0 => tracing::error!(
            subject = info.subject, serial = info.serial, not_after = %info.not_after,
            "the TLS certificate has expired; new connections fail until its files are replaced"
        ),
        ReloadEvent::Expires(info, days) => tracing::warn!(
            subject = info.subject, serial = info.serial, not_after = %info.not_after, days,
            "the TLS certificate expires soon; replace its files, which are reloaded automatically"
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use quorate_testkit::certificates::{Authority, CertificateOptions, Paths};

    use super::*;
    use crate::configs;

    struct TestConfig(CertificateInfo);

    impl Reloadable for TestConfig {
        fn certificate(&self) -> Option<&CertificateInfo> {
            Some(&self.0)
        }
    }

    fn now_s() -> i64 {
        i64::try_from(UnixTime::now().as_secs()).expect("the time fits in an i64")
    }

    fn unix_time(seconds: i64) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_secs(seconds.unsigned_abs()))
    }

    fn reloader_of(paths: &Paths) -> Reloader<TestConfig> {
        let files = vec![
            (FileKind::Certificate, paths.cert.clone()),
            (FileKind::Key, paths.key.clone()),
        ];
        let build: Build<TestConfig> = Box::new(|contents, now| {
            Ok(TestConfig(
                configs::load_identity(&contents[0], &contents[1], now)?.info,
            ))
        });
        Reloader::load(files, build, unix_time(now_s())).expect("good files")
    }

    fn named(name: &'static str) -> CertificateOptions<'static> {
        CertificateOptions {
            name,
            ..CertificateOptions::LOOPBACK
        }
    }

    #[test]
    fn valid_changes_are_loaded_and_invalid_ones_reported_once() {
        let authority = Authority::new("cluster");
        let directory = tempfile::tempdir().expect("a directory");
        let paths = authority.write(directory.path(), &named("first"));
        let reloader = reloader_of(&paths);
        let reload = || reloader.reload(unix_time(now_s()));
        let in_use = || reloader.current().0.subject.clone();
        assert_eq!(reload(), [], "the files have not changed");

        let _ = authority.write(directory.path(), &named("second"));
        assert!(matches!(&reload()[..], [ReloadEvent::Loaded(Some(info))] if info.subject == "second"));
        assert_eq!(in_use(), "second");
        assert_eq!(reload(), []);

        // A reload happens after the certificate is replaced, but before the key is.
        let third = authority.issue(&named("third"));
        fs::write(&paths.cert, &third.cert).expect("written");
        assert_eq!((reload(), in_use()), (vec![], "second".to_owned()));
        fs::write(&paths.key, &third.key).expect("written");
        assert!(matches!(&reload()[..], [ReloadEvent::Loaded(Some(info))] if info.subject == "third"));

        fs::write(&paths.key, "nothing").expect("written");
        assert_eq!(
            reload(),
            [],
            "a first failure is not reported: the file may be half-written"
        );
        assert!(matches!(&reload()[..], [ReloadEvent::Invalid(why)] if why.contains("holds no private key")));
        assert_eq!(reload(), [], "the same failure is reported only once");
        fs::remove_file(&paths.cert).expect("removed");
        assert_eq!(reload(), []);
        assert!(matches!(&reload()[..], [ReloadEvent::Invalid(why)] if why.contains("cannot be read")));
        assert_eq!((reload(), in_use()), (vec![], "third".to_owned()));

        // Restoring the files that are in use clears the error and reports nothing.
        fs::write(&paths.cert, &third.cert).expect("written");
        fs::write(&paths.key, &third.key).expect("written");
        assert_eq!(reload(), []);
        fs::write(&paths.key, "nothing").expect("written");
        assert_eq!(reload(), []);
        assert_eq!(reload().len(), 1, "a new failure is reported again");
    }

    #[test]
    fn expiry_is_reported_once_a_day() {
        let authority = Authority::new("cluster");
        let directory = tempfile::tempdir().expect("a directory");
        let reloader = reloader_of(&authority.write(directory.path(), &named("a")));
        let end = unix_seconds(reloader.current().0.not_after);
        let days = |before_end_s: i64| match &reloader.reload(unix_time(end - before_end_s))[..] {
            [] => None,
            [ReloadEvent::Expires(info, days)] if info.subject == "a" => Some(*days),
            other => panic!("{other:?}"),
        };
        let cases = [
            (31 * DAY_S, None),
            (31 * DAY_S - 1, Some(30)),
            (30 * DAY_S + 1, None),
            (30 * DAY_S - 1, Some(29)),
            (DAY_S, Some(1)),
            (DAY_S - 1, Some(0)),
            (1, None),
            (-1, Some(-1)),
            (-2, None),
        ];
        for (before_end_s, want) in cases {
            assert_eq!(days(before_end_s), want, "{before_end_s} s before expiry");
        }
    }

    #[test]
    fn an_expired_new_certificate_changes_nothing() {
        let authority = Authority::new("cluster");
        let directory = tempfile::tempdir().expect("a directory");
        let reloader = reloader_of(&authority.write(directory.path(), &named("good")));
        let _ = authority.write(
            directory.path(),
            &CertificateOptions {
                until_s: -1,
                ..named("stale")
            },
        );
        assert_eq!(reloader.reload(unix_time(now_s())), []);
        let events = reloader.reload(unix_time(now_s()));
        assert!(matches!(&events[..], [ReloadEvent::Invalid(why)] if why.contains("(stale) expired at")));
        assert_eq!(reloader.current().0.subject, "good");
    }
}
