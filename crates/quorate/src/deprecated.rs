//! Former names of renamed items.

use quorate_replica::MemberConfig;

/// The former name of [`MemberConfig`].
#[deprecated(since = "0.3.0", note = "use `MemberConfig`")]
pub type Listed = MemberConfig;

impl crate::Coordinator {
    /// The former name of [`Self::member_config`].
    #[deprecated(since = "0.3.0", note = "use `member_config`")]
    #[must_use]
    pub fn listed(&self) -> &MemberConfig {
        self.member_config()
    }
}

/// The former name of [`current_thread_catches_panics`](crate::current_thread_catches_panics).
#[doc(hidden)]
#[deprecated(since = "0.3.0", note = "use `current_thread_catches_panics`")]
pub fn catches_panics() -> bool {
    crate::current_thread_catches_panics()
}

/// The former name of [`format_error_chain`](crate::format_error_chain).
#[deprecated(since = "0.3.0", note = "use `format_error_chain`")]
#[must_use]
pub fn chain(error: &dyn std::error::Error) -> String {
    crate::format_error_chain(error)
}
