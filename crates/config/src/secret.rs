//! Chooses between the flag and the two variables that give the cluster's secrets.

use std::path::PathBuf;

use quorate_tls::{SecretError, Secrets};

use crate::environment::{Environment, SECRET_VARIABLE};
use crate::raw::RawSettings;

/// Where the cluster's secrets come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SecretSource {
    /// A file, which has not been read yet.
    File(PathBuf),
    /// The value of `QUORATE_SECRET`.
    Variable(Secrets),
}

impl SecretSource {
    /// Returns the file of `--secret-file`, or else what `QUORATE_SECRET_FILE` or `QUORATE_SECRET` gives.
    pub fn choose(flag: Option<PathBuf>, environment: &Environment) -> Result<Option<Self>, String> {
        if let Some(path) = flag {
            return Ok(Some(Self::File(path)));
        }
        let file = RawSettings::from_environment(environment).path("secret-file")?;
        match (file, environment.get(SECRET_VARIABLE)) {
            (Some(_), Some(_)) => Err(format!(
                "both {SECRET_VARIABLE} and {SECRET_VARIABLE}_FILE are set; set only one"
            )),
            (None, Some(text)) => match Secrets::parse(&text.to_string_lossy(), SECRET_VARIABLE) {
                Ok(secrets) => Ok(Some(Self::Variable(secrets))),
                Err(error) => Err(error.to_string()),
            },
            (file, None) => Ok(file.map(Self::File)),
        }
    }

    /// Returns the secrets, for which it may read the file.
    pub fn load(&self) -> Result<Secrets, SecretError> {
        match self {
            Self::File(path) => Secrets::read(path),
            Self::Variable(secrets) => Ok(secrets.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Settings;

    const SECRET: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn the_flag_overrides_either_variable_which_overrides_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let config = directory.path().join("quorate.toml");
        std::fs::write(&config, "replicas = 'a=x'\nsecret_file = 'key'").unwrap();
        let file = |path: &str| Ok(SecretSource::File(path.into()));
        let given = SecretSource::Variable(Secrets::parse(SECRET, "").unwrap());
        let cases = [
            (None, "", "", file("key")),
            (None, "variable", "", file("variable")),
            (None, "", SECRET, Ok(given)),
            (Some("flag"), "variable", SECRET, file("flag")),
            (None, "variable", SECRET, Err("set only one")),
            (
                None,
                "",
                &SECRET[1..],
                Err("QUORATE_SECRET has a secret of fewer"),
            ),
        ];
        for (flag, path, text, want) in cases {
            let environment = Environment::new([("QUORATE_SECRET_FILE", path), (SECRET_VARIABLE, text)]);
            assert_eq!(environment.unknown(), []);
            let mut flags = RawSettings::default();
            if let Some(flag) = flag {
                flags.set("secret-file", flag, String::new());
            }
            let got = Settings::read(flags, &environment, Some(&config));
            assert!(!format!("{got:?}").contains(&SECRET[1..]));
            match want {
                Ok(want) => assert_eq!(got.unwrap().secret, Some(want)),
                Err(want) => assert!(got.unwrap_err().contains(want), "{want}"),
            }
        }
    }
}
