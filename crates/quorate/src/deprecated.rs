//! Former names of renamed items.

use quorate_replica::MemberConfig;

/// The former name of [`MemberConfig`].
#[deprecated(since = "0.3.0", note = "use `MemberConfig`")]
pub type Listed = MemberConfig;
