//! The directory for the members' data and logs.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::error::BenchError;
use crate::progress::Progress;

pub(crate) enum DataDir {
    /// Removed at the end, unless the run was not clean.
    Temporary(TempDir),
    /// Named by the user, and always kept.
    Given(PathBuf),
}

impl DataDir {
    pub(crate) fn new(given: Option<&Path>) -> Result<Self, BenchError> {
        let Some(given) = given else {
            let created = TempDir::with_prefix("quorate-bench-");
            return created
                .map(Self::Temporary)
                .map_err(|cause| BenchError::io("make a temporary directory", cause));
        };
        let what = || format!("use the directory {}", given.display());
        std::fs::create_dir_all(given).map_err(|cause| BenchError::io(what(), cause))?;
        let mut entries = std::fs::read_dir(given).map_err(|cause| BenchError::io(what(), cause))?;
        if entries.next().is_some() {
            return Err(BenchError::Usage(format!(
                "--dir {} is not empty; name another directory",
                given.display()
            )));
        }
        Ok(Self::Given(given.to_owned()))
    }

    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::Temporary(directory) => directory.path(),
            Self::Given(directory) => directory,
        }
    }

    pub(crate) fn finish(self, clean: bool, progress: &Progress) {
        if let Self::Temporary(directory) = self
            && !clean
        {
            progress(format!(
                "data and logs are kept in {}",
                directory.keep().display()
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_empty_directory_is_rejected() {
        let directory = tempfile::tempdir().expect("a directory");
        let new = directory.path().join("new");
        let data_dir = DataDir::new(Some(&new)).expect("is created");
        assert_eq!(data_dir.path(), new);
        let error = DataDir::new(Some(directory.path()))
            .err()
            .expect("is rejected")
            .to_string();
        assert!(error.contains("is not empty"), "{error}");
    }
}
