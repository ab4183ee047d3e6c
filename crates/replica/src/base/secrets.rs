//! What a replica's status says about the cluster's secrets.

/// The secrets that a replica uses, without their values.
#[derive(Debug, Clone, Default)]
pub struct SecretsReport {
    /// The id of each secret that it accepts. The first signs.
    pub ids: Vec<String>,
    /// Why they are not those of its file.
    pub warning: Option<String>,
}
