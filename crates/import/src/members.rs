//! Reads the members that an etcd database records.

use std::path::Path;

use serde_json::Value;

use crate::bolt::BoltReader;
use crate::error::{ImportError, damaged};

/// The name and first peer URL of each voter that has started, sorted by name. Reads only a few pages.
pub fn voters(path: &Path) -> Result<Vec<(String, String)>, ImportError> {
    let mut bolt = BoltReader::open_path(path)?;
    let bucket = bolt.buckets()?.remove("members".as_bytes());
    let mut voters = Vec::new();
    bolt.walk(bucket.ok_or(ImportError::NoBucket("members"))?, |_, record| {
        let member: Value = serde_json::from_slice(record).map_err(|_| damaged("a member is invalid"))?;
        if let (Some(name), Some(url)) = (member["name"].as_str(), member["peerURLs"][0].as_str())
            && member["isLearner"].as_bool() != Some(true)
        {
            voters.push((name.to_owned(), url.to_owned()));
        }
        Ok(())
    })?;
    voters.sort_unstable();
    Ok(voters)
}
