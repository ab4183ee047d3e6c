//! The two logins whose passwords derive from the cluster's secret.

/// A login that needs no stored user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BuiltInLogin {
    /// May call what the client port serves while operators have an address of their own.
    Worker,
    /// May do everything.
    Operator,
}

impl BuiltInLogin {
    /// Both logins.
    pub const ALL: [Self; 2] = [Self::Worker, Self::Operator];

    /// The user name. [`crate::Secret::password`] derives the password from it, so it never changes.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Worker => "quorate-worker",
            Self::Operator => "quorate-operator",
        }
    }

    /// The login with this user name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|login| login.name() == name)
    }
}
