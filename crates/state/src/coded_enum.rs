//! Defines enums that have a stable number and a message for each variant.

/// Defines an enum with a number and a message for each variant. The number must never change, because
/// replicas store it in the results that they cache for retried requests. The message may change.
#[macro_export]
macro_rules! coded_enum {
    (
        $(#[$doc:meta])*
        $name:ident { $($(#[$vdoc:meta])* $variant:ident = $number:literal => $message:literal,)+ }
    ) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $(
                $(#[$vdoc])*
                #[doc = $message]
                $variant = $number,
            )+
        }

        impl $name {
            /// All variants.
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            /// The stored number.
            pub fn number(self) -> u32 {
                self as u32
            }

            /// The variant with this stored number.
            pub fn from_number(number: u32) -> Option<Self> {
                Self::ALL.iter().copied().find(|code| code.number() == number)
            }
        }

        $crate::stored_with! {
            $name => u32, concat!("a value of ", stringify!($name)), |code| code.number(), $name::from_number;
            $name => i32, concat!("a value of ", stringify!($name)),
                |code| *code as i32,
                |stored| $name::from_number(u32::try_from(stored).ok()?);
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(match self {
                    $(Self::$variant => $message,)+
                })
            }
        }
    };
}

/// Lets an enum of [`coded_enum!`] be a component of a table key, encoded as one byte.
#[macro_export]
macro_rules! code_key {
    ($name:ident) => {
        impl $crate::FixedKey for $name {
            fn write(self, out: &mut Vec<u8>) {
                out.push(self as u8);
            }

            fn read(bytes: &[u8]) -> Option<(Self, &[u8])> {
                let (&number, rest) = bytes.split_first()?;
                Some((Self::from_number(number.into())?, rest))
            }
        }
    };
}
