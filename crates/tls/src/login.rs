//! The logins whose passwords derive from the cluster's secret.

/// A login that needs no stored user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BuiltInLogin {
    /// May call what the client port serves while operators have an address of their own.
    Worker,
    /// May do everything.
    Operator,
    /// May read the status, pools, roles and metrics, but no payload, row or key.
    Viewer,
}

impl BuiltInLogin {
    /// Every login.
    pub const ALL: [Self; 3] = [Self::Worker, Self::Operator, Self::Viewer];

    /// The user name. [`crate::Secret::password`] derives the password from it, so it never changes.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Worker => "quorate-worker",
            Self::Operator => "quorate-operator",
            Self::Viewer => "quorate-viewer",
        }
    }

    /// The login with this user name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|login| login.name() == name)
    }
}
