//! The [`Read`] trait of read-only gRPC requests, and `impl_reads!`, which implements it from a table.

use quorate_api::v1;
use quorate_machine::{Rejection, StateImage};

use super::Malformed;

pub(crate) trait Read: Send + 'static {
    type Response: Send + 'static;

    /// Validates the request. Called before the replica confirms that its state is current (ReadIndex).
    fn check(&self) -> Result<(), Malformed>;

    /// Builds the response from `image`.
    fn response(&self, image: &StateImage) -> Result<Self::Response, Rejection>;
}

/// The revision and applied index that a response reflects.
pub(crate) fn position(image: &StateImage) -> Option<v1::ReadPosition> {
    Some(v1::ReadPosition {
        revision: image.revision().0,
        applied_index: image.applied_index().map_or(0, |index| index.0),
    })
}

/// Implements [`Read`]. Each entry has the request's checks in order, then `let` statements, and then all
/// fields of the response except `position`. A table begins with `self, image;` to put both in scope.
macro_rules! impl_reads {
    ($self:ident, $image:ident; $($request:ident -> $response:ident {
        $(check $check:expr;)*
        $(let $binding:pat = $bound:expr;)*
        respond { $($field:ident $(: $value:expr)?),+ $(,)? }
    })+) => {$(
        impl $crate::convert::read::Read for v1::$request {
            type Response = v1::$response;

            fn check(&$self) -> Result<(), Malformed> {
                $($check?;)*
                Ok(())
            }

            fn response(&$self, $image: &quorate_machine::StateImage) -> Result<Self::Response, quorate_machine::Rejection> {
                $(let $binding = $bound;)*
                let position = $crate::convert::read::position($image);
                Ok(v1::$response { $($field $(: $value)?,)+ position })
            }
        }
    )+};
}

/// Checks the lengths of the names in these fields of a request.
macro_rules! name_lengths {
    ($($request:ident.$field:ident),+) => {
        [$((stringify!($field), $request.$field.len())),+].into_iter().try_for_each(|(field, bytes)| {
            $crate::convert::check_size(field, bytes, quorate_types::limits::NAME_BYTES_MAX)
        })
    };
}

pub(super) use {impl_reads, name_lengths};
