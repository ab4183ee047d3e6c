//! A user's name and password, and how they are loaded.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use quorate_api::etcdserverpb::AuthenticateRequest;
use quorate_host::Network;
use quorate_tls::{BuiltInLogin, PasswordUse, Secrets, is_misplaced_secret, password_network};

use crate::environment::variable;
use crate::error::Error;

const USER_VARIABLE: &str = "QUORATE_USER";
const PASSWORD_FILE_VARIABLE: &str = "QUORATE_PASSWORD_FILE";
const BUILT_IN_PASSWORD_DIGITS: usize = 64;

/// The name and password of an etcd user, for [`Builder::credentials`](crate::Builder::credentials).
#[derive(Clone, Eq)]
pub struct Credentials {
    pub(crate) name: String,
    pub(crate) password: String,
    file: Option<PasswordFile>,
}

/// A file from which the password can be read again.
#[derive(Clone, PartialEq, Eq)]
enum PasswordFile {
    Password(PathBuf),
    Secret(PathBuf),
}

impl PartialEq for Credentials {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, &self.password) == (&other.name, &other.password)
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl Credentials {
    /// Uses the name and the password as they are.
    #[must_use]
    pub fn new(name: impl Into<String>, password: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            password: password.into(),
            file: None,
        }
    }

    /// Parses `name:password`, or `name` together with a file that holds the password. The password may
    /// contain colons. The file is UTF-8, or UTF-16 with a byte order mark, and its trailing line endings are
    /// ignored. A client follows the file within seconds of the cluster accepting its new password. If it has logged in
    /// before and its password is rejected, its calls and sessions wait for the right one.
    ///
    /// Fails with [`Error::Invalid`] if the name or password is missing, the password is given twice, or the
    /// file is unreadable. No error contains the password.
    pub fn parse(user: &str, password_file: Option<&Path>) -> Result<Self, Error> {
        let (name, password) = match (user.split_once(':'), password_file) {
            (Some((name, password)), None) => (name, password.to_owned()),
            (None, Some(path)) => (user, read_password(path)?),
            (Some(_), Some(_)) => {
                return Err(Error::invalid("user", "with a password file, give only the name"));
            }
            (None, None) => {
                return Err(Error::invalid(
                    "user",
                    "no password; write NAME:PASSWORD, or give a password file",
                ));
            }
        };
        if name.is_empty() {
            return Err(Error::invalid("user", "the name is empty"));
        }
        Ok(Self {
            // Opening a pipe for the second time would block.
            file: password_file
                .filter(|file| file.is_file())
                .map(|file| PasswordFile::Password(file.to_owned())),
            ..Self::new(name, password)
        })
    }

    /// For the commands: a built-in login that follows the first secret of this file.
    #[doc(hidden)]
    #[must_use]
    pub fn following_secret_file(self, path: PathBuf) -> Self {
        let file = Some(PasswordFile::Secret(path));
        Self { file, ..self }
    }

    /// For the commands: a network that dials only replicas that know this built-in login's current password.
    #[doc(hidden)]
    #[must_use]
    pub fn network(self, inner: Arc<dyn Network>, usage: PasswordUse) -> Arc<dyn Network> {
        let (user, credentials) = (self.name.clone(), Mutex::new(self));
        let password = move || {
            let mut credentials = credentials.lock().unwrap_or_else(PoisonError::into_inner);
            credentials.reload();
            credentials.password.clone()
        };
        password_network(inner, &user, password, usage)
    }

    pub(crate) fn request(&self) -> AuthenticateRequest {
        AuthenticateRequest {
            name: self.name.clone(),
            password: self.password.clone(),
        }
    }

    /// Whether this is `quorate-worker`, `quorate-operator` or `quorate-viewer`.
    #[doc(hidden)]
    #[must_use]
    pub fn is_built_in(&self) -> bool {
        BuiltInLogin::named(&self.name).is_some()
    }

    /// Fails for what looks like a built-in password with a mistyped name, such as `worker` or `quorate_worker`.
    pub(crate) fn refuse_mistyped_built_in(&self) -> Result<(), Error> {
        let name = self.name.trim().to_lowercase();
        let is_alike =
            name.starts_with("quorate") || BuiltInLogin::named(&format!("quorate-{name}")).is_some();
        let is_hex = self
            .password
            .bytes()
            .all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
        if is_alike && is_hex && self.password.len() == BUILT_IN_PASSWORD_DIGITS {
            return Err(Error::invalid(
                "user",
                "this looks like a built-in password, and would travel in the clear; the built-in users are quorate-worker, \
                 quorate-operator and quorate-viewer, and a stored user needs the cluster's CA",
            ));
        }
        Ok(())
    }

    /// Says that the cluster does not accept the password, and what to do.
    pub(crate) fn rejection(&self) -> String {
        let remedy = match self.is_built_in() {
            true => format!(
                "use what `quorate secret password {}` prints for this cluster's secret",
                self.name.trim_start_matches("quorate-")
            ),
            false => "a stored user needs its current password, and authentication must be on".to_owned(),
        };
        format!(
            "cannot log in as {:?}: wrong user name or password; {remedy}",
            self.name
        )
    }

    pub(crate) fn can_reload(&self) -> bool {
        self.file.is_some()
    }

    /// Reads the password file again, and returns whether it holds a different password.
    pub(crate) fn reload(&mut self) -> bool {
        let found = self.file.as_ref().and_then(|file| match file {
            PasswordFile::Password(path) => read_password(path).ok(),
            PasswordFile::Secret(path) => Some(Secrets::read(path).ok()?.first().password(&self.name)),
        });
        match found {
            Some(password) if password != self.password => {
                self.password = password;
                true
            }
            _ => false,
        }
    }

    /// Reads `QUORATE_USER` and `QUORATE_PASSWORD_FILE` as the command line does. Returns `None` if neither is
    /// set. Fails as [`Self::parse`] does, or with [`Error::Invalid`] if only the file is set.
    pub fn from_env() -> Result<Option<Self>, Error> {
        let user = variable(USER_VARIABLE)?;
        let file = variable(PASSWORD_FILE_VARIABLE)?;
        match (user, file) {
            (Some(user), file) => Self::parse(&user, file.as_deref().map(Path::new)).map(Some),
            (None, Some(_)) => Err(Error::invalid(
                USER_VARIABLE,
                "not set, although a password file is",
            )),
            (None, None) => Ok(None),
        }
    }
}

fn read_password(path: &Path) -> Result<String, Error> {
    quorate_text_file::read_secret(path).map_err(|error| {
        let name = path.to_string_lossy();
        let shown = match is_misplaced_secret(path) {
            true => "the name looks like a password, and is not shown",
            false => &name,
        };
        Error::invalid("password-file", format!("{shown}: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_built_in_password_in_place_of_its_file_is_not_shown() {
        let password = "0123456789abcdef".repeat(4);
        for name in [format!("{password}\n"), format!("quorate-worker:{password}")] {
            let error = Credentials::parse("quorate-worker", Some(Path::new(&name))).unwrap_err();
            assert!(error.to_string().contains("looks like a password"), "{error}");
            assert!(!error.to_string().contains(&password), "{error}");
        }
    }

    #[test]
    fn the_password_follows_the_first_colon_and_is_never_shown() {
        let parsed = Credentials::parse("root:se:cret ", None).unwrap();
        assert_eq!(parsed, Credentials::new("root", "se:cret "));
        assert!(!format!("{parsed:?}").contains("cret"));
        let cases = [
            ("root", None, "user: no password"),
            (":secret", None, "user: the name is empty"),
            ("root:secret", Some("/dev/null"), "user: with a password file"),
            ("root", Some("/dev/null"), "the file is empty"),
            ("root", Some("/dev/zero"), "the file is too large"),
            ("root", Some("/dev/null/none"), "password-file: /dev/null/none: "),
        ];
        for (user, file, want) in cases {
            let why = Credentials::parse(user, file.map(Path::new))
                .unwrap_err()
                .to_string();
            assert!(why.contains(want) && !why.contains("secret"), "{why}");
        }
    }
}
