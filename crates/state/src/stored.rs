//! Conversions between the state's types and their stored form, the messages of `quorate.format.v1`.
//!
//! The macros derive both directions from one mapping, so the two cannot disagree. A mapping that omits a
//! field or variant, on either side, does not compile.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_format::v1;
use quorate_types::{ClientId, Epoch, LogTime, NodeId, Revision};

/// A type whose stored form is `S`.
pub trait Stored<S>: Sized {
    /// Converts to the stored form.
    fn to_stored(&self) -> S;

    /// Converts from the stored form. The error names the unknown value, which a newer release may have
    /// written.
    fn from_stored(stored: S) -> Result<Self, &'static str>;
}

/// Implements [`Stored`] for types that are their own stored form.
macro_rules! stored_as_is {
    ($($type:ty),+ $(,)?) => {$(
        impl $crate::stored::Stored<$type> for $type {
            fn to_stored(&self) -> Self {
                self.clone()
            }

            fn from_stored(stored: Self) -> Result<Self, &'static str> {
                Ok(stored)
            }
        }
    )+};
}

/// Implements [`Stored`] for newtypes of `u64`.
#[macro_export]
macro_rules! stored_as_u64 {
    ($($type:ident),+) => {$(
        impl $crate::stored::Stored<u64> for $type {
            fn to_stored(&self) -> u64 {
                self.0
            }

            fn from_stored(stored: u64) -> Result<Self, &'static str> {
                Ok(Self(stored))
            }
        }
    )+};
}

/// Lets a type be stored in a message field or a `oneof`, which prost makes optional. Decoding `None` fails.
#[macro_export]
macro_rules! stored_required {
    ($type:ident <=> $stored:ty) => {
        impl $crate::stored::Stored<Option<$stored>> for $type {
            fn to_stored(&self) -> Option<$stored> {
                Some(<Self as $crate::stored::Stored<$stored>>::to_stored(self))
            }

            fn from_stored(stored: Option<$stored>) -> Result<Self, &'static str> {
                let stored = stored.ok_or(concat!("a form of ", stringify!($type)))?;
                <Self as $crate::stored::Stored<$stored>>::from_stored(stored)
            }
        }
    };
}

/// A struct stored as a message: `Type <=> Message { same_name, ..; stored_name: field }`.
#[macro_export]
macro_rules! stored_struct {
    ($($type:ident <=> $module:ident::$message:ident { $($same:ident),* $(; $($name:ident: $field:ident),+)? })+) => {$(
        impl $crate::stored::Stored<$module::$message> for $type {
            fn to_stored(&self) -> $module::$message {
                $module::$message {
                    $($same: $crate::stored::Stored::to_stored(&self.$same),)*
                    $($($name: $crate::stored::Stored::to_stored(&self.$field),)+)?
                }
            }

            fn from_stored(stored: $module::$message) -> Result<Self, &'static str> {
                Ok(Self {
                    $($same: $crate::stored::Stored::from_stored(stored.$same)?,)*
                    $($($field: $crate::stored::Stored::from_stored(stored.$name)?,)+)?
                })
            }
        }

        $crate::stored_required!($type <=> $module::$message);
    )+};
}

/// Defines structs whose stored messages have the same names and fields: `Type { field: FieldType }`.
#[macro_export]
macro_rules! stored_messages {
    ($($(#[$meta:meta])* $type:ident { $($(#[$doc:meta])* $field:ident: $field_type:ty),+ $(,)? })+) => {$(
        $(#[$meta])*
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        #[allow(missing_docs)] // The names are self-explanatory.
        pub struct $type {
            $($(#[$doc])* pub $field: $field_type,)+
        }

        $crate::stored_struct! { $type <=> v1::$type { $($field),+ } }
    )+};
}

/// A struct stored as a table row. The fields are as in `stored_struct!`, followed by
/// `key KeyType = pattern => [fields that come from the key];`.
#[macro_export]
macro_rules! stored_row {
    ($(
        $type:ident <=> $module:ident::$message:ident { $($same:ident),* $(; $($name:ident: $field:ident),+)? }
        key $key_type:ty = $key:pat => [$($key_field:ident),*];
    )+) => {$(
        impl $crate::Value<$key_type> for $type {
            fn encode(&self) -> Vec<u8> {
                prost::Message::encode_to_vec(&$module::$message {
                    $($same: $crate::stored::Stored::to_stored(&self.$same),)*
                    $($($name: $crate::stored::Stored::to_stored(&self.$field),)+)?
                })
            }

            fn decode($key: $key_type, bytes: &[u8]) -> Option<Self> {
                let row: $module::$message = prost::Message::decode(bytes).ok()?;
                Some(Self {
                    $($key_field,)*
                    $($same: $crate::stored::Stored::from_stored(row.$same).ok()?,)*
                    $($($field: $crate::stored::Stored::from_stored(row.$name).ok()?,)+)?
                })
            }
        }
    )+};
}

/// An enum stored as a `oneof`, with one line for each variant: `Variant { a, b } <=> Stored(Message { a, x:
/// b });`. The right side serves as both expression and pattern. For a variant without data it is only the
/// name. The lines for a nested enum follow in `in Variant(Nested) { .. }`, and hand-written match arms in
/// `to_stored { .. } from_stored { .. }`.
#[macro_export]
macro_rules! stored_enum {
    (
        $type:ident <=> $oneof:ident {$(
            $variant:ident $({ $($field:ident),+ })? $(($inner:ident))? <=> $stored:ident $(($($payload:tt)+))?;
        )+}
        $(in $outer:ident($part:ident) {$(
            $part_variant:ident $({ $($part_field:ident),+ })? $(($part_inner:ident))?
                <=> $part_stored:ident $(($($part_payload:tt)+))?;
        )+})*
        $(to_stored { $($to_arms:tt)* } from_stored { $($from_arms:tt)* })?
    ) => {
        impl $crate::stored::Stored<$oneof> for $type {
            fn to_stored(&self) -> $oneof {
                match self {
                    $(Self::$variant $({ $($field),+ })? $(($inner))? => {
                        $($(let $field = $crate::stored::Stored::to_stored($field);)+)?
                        $(let $inner = $crate::stored::Stored::to_stored($inner);)?
                        $oneof::$stored($crate::stored_enum!(@value $($($payload)+)?))
                    })+
                    $($(Self::$outer($part::$part_variant $({ $($part_field),+ })? $(($part_inner))?) => {
                        $($(let $part_field = $crate::stored::Stored::to_stored($part_field);)+)?
                        $(let $part_inner = $crate::stored::Stored::to_stored($part_inner);)?
                        $oneof::$part_stored($crate::stored_enum!(@value $($($part_payload)+)?))
                    })+)*
                    $($($to_arms)*)?
                }
            }

            fn from_stored(stored: $oneof) -> Result<Self, &'static str> {
                Ok(match stored {
                    $($oneof::$stored($crate::stored_enum!(@pattern $($($payload)+)?)) => {
                        Self::$variant
                            $({ $($field: $crate::stored::Stored::from_stored($field)?),+ })?
                            $(($crate::stored::Stored::from_stored($inner)?))?
                    })+
                    $($($oneof::$part_stored($crate::stored_enum!(@pattern $($($part_payload)+)?)) => {
                        Self::$outer($part::$part_variant $({ $($part_field: $crate::stored::Stored::from_stored($part_field)?),+ })?
                            $(($crate::stored::Stored::from_stored($part_inner)?))?)
                    })+)*
                    $($($from_arms)*)?
                })
            }
        }

        $crate::stored_required!($type <=> $oneof);
    };
    (@value) => { $crate::stored::NoData::VALUE };
    (@pattern) => { _ };
    (@$position:ident $($payload:tt)+) => { $($payload)+ };
}

/// What a `oneof` holds for a variant without data.
pub trait NoData {
    /// The value to store.
    const VALUE: Self;
}

impl NoData for bool {
    const VALUE: Self = true;
}

impl NoData for v1::Done {
    const VALUE: Self = Self {};
}

stored_as_is!(bool, u32, u64, i64, f32, f64, String, Bytes, BTreeMap<String, String>, BTreeMap<String, u64>);

stored_as_u64!(Epoch, LogTime, NodeId, Revision);

/// An absent id or code is stored as 0.
macro_rules! zero_is_none {
    ($($number:ty),+) => {$(
        impl<T: Stored<$number>> Stored<$number> for Option<T> {
            fn to_stored(&self) -> $number {
                self.as_ref().map_or(0, T::to_stored)
            }

            fn from_stored(stored: $number) -> Result<Self, &'static str> {
                (stored != 0).then(|| T::from_stored(stored)).transpose()
            }
        }
    )+};
}

zero_is_none!(i32, u32, u64);

impl<T: Stored<S>, S> Stored<Option<S>> for Option<T> {
    fn to_stored(&self) -> Option<S> {
        self.as_ref().map(T::to_stored)
    }

    fn from_stored(stored: Option<S>) -> Result<Self, &'static str> {
        stored.map(T::from_stored).transpose()
    }
}

impl<T: Stored<S>, S> Stored<Vec<S>> for Vec<T> {
    fn to_stored(&self) -> Vec<S> {
        self.iter().map(T::to_stored).collect()
    }

    fn from_stored(stored: Vec<S>) -> Result<Self, &'static str> {
        stored.into_iter().map(T::from_stored).collect()
    }
}

/// Converts with two functions, where no field mapping fits: `Type => Stored, "what it is", to, from;`.
/// `from` returns `None` for a value that it does not know.
#[macro_export]
macro_rules! stored_with {
    ($($type:ty => $stored:ty, $what:expr, $to:expr, $from:expr;)+) => {$(
        impl $crate::stored::Stored<$stored> for $type {
            fn to_stored(&self) -> $stored {
                let to: fn(&Self) -> $stored = $to;
                to(self)
            }

            fn from_stored(stored: $stored) -> Result<Self, &'static str> {
                let from: fn($stored) -> Option<Self> = $from;
                from(stored).ok_or($what)
            }
        }
    )+};
}

/// Enums without data that are stored as their discriminants: `Type { Variant, .. }`.
#[macro_export]
macro_rules! stored_numbers {
    ($($type:ident { $($variant:ident),+ })+) => {
        $crate::stored_with! {$(
            $type => u32, concat!("a value of ", stringify!($type)),
                |value| match value { $($type::$variant => $type::$variant as u32),+ },
                |stored| [$($type::$variant),+].into_iter().find(|value| *value as u32 == stored);
        )+}
    };
}

stored_with! {
    bool => u32, "a flag", |flag| u32::from(*flag), |stored| Some(stored != 0);
    u32 => u64, "a number", |number| u64::from(*number), |stored| u32::try_from(stored).ok();
    i64 => u64, "a number", |number| number.cast_unsigned(), |stored| Some(stored.cast_signed());
    ClientId => Bytes, "a client id",
        |client| Bytes::copy_from_slice(&client.to_bytes()),
        |stored| ClientId::from_bytes(&stored);
}
