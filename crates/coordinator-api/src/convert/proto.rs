//! The [`IntoProto`] and [`ProtoEnum`] traits, and the macros that implement them from tables.
//!
//! A table does not compile if it leaves out a field of the message, or a variant of either enum.

use std::collections::BTreeMap;

use quorate_api::v1;
use quorate_coordinator::{
    CollectionId, DatabaseId, IndexId, LeaseId, PartitionId, QueryReplicaId, SegmentId, WorkerId,
};
use quorate_types::{Epoch, LogTime};

use super::Malformed;

/// A value whose form in `quorate.v1` is `P`.
pub(super) trait IntoProto<P> {
    fn into_proto(self) -> P;
}

/// An enum that has a counterpart in `quorate.v1`.
pub(super) trait ProtoEnum: Sized {
    /// Parses the number in `field`. Returns `None` if it is unspecified.
    fn optional(field: &str, number: i32) -> Result<Option<Self>, Malformed>;

    fn required(field: &str, number: i32) -> Result<Self, Malformed> {
        Self::optional(field, number)?.ok_or_else(|| Malformed::missing(field))
    }
}

macro_rules! unchanged {
    ($($type:ty),+) => {$(
        impl IntoProto<$type> for $type {
            fn into_proto(self) -> Self {
                self
            }
        }
    )+};
}

macro_rules! u64_newtypes {
    ($($type:ty),+) => {$(
        impl IntoProto<u64> for $type {
            fn into_proto(self) -> u64 {
                self.0
            }
        }
    )+};
}

unchanged! { bool, u8, u32, u64, String, BTreeMap<String, String>, BTreeMap<String, u64>, v1::Binlog }
u64_newtypes! { CollectionId, DatabaseId, IndexId, LeaseId, PartitionId, QueryReplicaId, SegmentId, WorkerId }
u64_newtypes! { Epoch, LogTime }

impl<T: IntoProto<P>, P> IntoProto<Vec<P>> for Vec<T> {
    fn into_proto(self) -> Vec<P> {
        self.into_iter().map(T::into_proto).collect()
    }
}

impl<T: IntoProto<P>, P> IntoProto<Option<P>> for Option<T> {
    fn into_proto(self) -> Option<P> {
        self.map(T::into_proto)
    }
}

/// Converts structs to messages: `Type => v1::Message { a, b; c: expression }` copies the fields `a` and `b`.
/// Expressions are evaluated first, and all values go through [`IntoProto`]. A table begins with `self;`, as
/// macro hygiene would otherwise hide `self` from the expressions.
macro_rules! proto_messages {
    ($self:ident; $(
        $type:ty => v1::$message:ident { $($same:ident),* $(; $($field:ident: $value:expr),+)? $(,)? }
    )+) => {$(
        impl IntoProto<v1::$message> for $type {
            fn into_proto($self) -> v1::$message {
                v1::$message {
                    $($($field: $value.into_proto(),)+)?
                    $($same: $self.$same.into_proto(),)*
                }
            }
        }

        // prost makes a field of this type optional.
        impl IntoProto<Option<v1::$message>> for $type {
            fn into_proto(self) -> Option<v1::$message> {
                Some(self.into_proto())
            }
        }
    )+};
}

/// Converts enums in both directions: `Type <=> v1::Enum { SameInBoth; Variant <=> ProtoVariant }`.
macro_rules! proto_enums {
    ($(
        $type:ident <=> $proto:ty { $($same:ident),+ $(; $($variant:ident <=> $renamed:ident),+)? $(,)? }
    )+) => {$(
        impl IntoProto<i32> for $type {
            fn into_proto(self) -> i32 {
                i32::from(match self {
                    $(Self::$same => <$proto>::$same,)+
                    $($(Self::$variant => <$proto>::$renamed,)+)?
                })
            }
        }

        impl $crate::convert::proto::ProtoEnum for $type {
            fn optional(field: &str, number: i32) -> Result<Option<Self>, Malformed> {
                Ok(match <$proto>::try_from(number).map_err(|_| Malformed::unknown_value(field, number))? {
                    <$proto>::Unspecified => None,
                    $(<$proto>::$same => Some(Self::$same),)+
                    $($(<$proto>::$renamed => Some(Self::$variant),)+)?
                })
            }
        }
    )+};
}

pub(super) use {proto_enums, proto_messages};
