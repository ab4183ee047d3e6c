//! The directory for the benchmarked cluster's data and logs.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::error::BenchError;
use crate::progress::Progress;

pub(crate) enum DataDir {
    /// Removed at the end, unless the benchmark had failures, whose logs are then needed.
    Temporary(TempDir),
    /// Named by the user, and always kept.
    UserSpecified(PathBuf),
}

impl DataDir {
    pub(crate) fn new(path: Option<&Path>) -> Result<Self, BenchError> {
        let Some(path) = path else {
            let created = TempDir::with_prefix("quorate-bench-");
            return created
                .map(Self::Temporary)
                .map_err(|cause| BenchError::io("make a temporary directory", cause));
        };
        let what = || format!("use the directory {}", path.display());
        std::fs::create_dir_all(path).map_err(|cause| BenchError::io(what(), cause))?;
        let mut entries = std::fs::read_dir(path).map_err(|cause| BenchError::io(what(), cause))?;
        if entries.next().is_some() {
            return Err(BenchError::Usage(format!(
                "--dir {} is not empty; name another directory",
                path.display()
            )));
        }
        Ok(Self::UserSpecified(path.to_owned()))
    }

    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::Temporary(directory) => directory.path(),
            Self::UserSpecified(directory) => directory,
        }
    }

    pub(crate) fn finish(self, succeeded: bool, progress: &Progress) {
        if let Self::Temporary(directory) = self
            && !succeeded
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
