//! Derives the JSON form of an API message from one list of its fields.

/// Declares a struct that serializes as JSON, and its constructor `of`, which borrows the message.
///
/// Each field is a JSON key, in the order of output. It is copied from the message's field of the same name,
/// unless an expression follows its type:
///
/// ```text
/// json_view! {
///     struct Partition from partition: v1::Partition {
///         partition_id: u64 = partition.id,
///         name: String,
///     }
/// }
/// ```
macro_rules! json_view {
    ($(
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident from $message:ident: $message_type:ty {
            $($(#[$field_attribute:meta])* $field:ident: $type:ty $(= $value:expr)?,)+
        }
    )+) => {$(
        #[derive(Debug, serde::Serialize)]
        $(#[$attribute])*
        $visibility struct $name {
            $($(#[$field_attribute])* $field: $type,)+
        }

        impl $name {
            $visibility fn of($message: &$message_type) -> Self {
                Self {
                    $($field: json_view!(@value $message.$field $(= $value)?),)+
                }
            }
        }
    )+};
    (@value $message:ident.$field:ident) => {
        Clone::clone(&$message.$field)
    };
    (@value $message:ident.$field:ident = $value:expr) => {
        $value
    };
}

pub(crate) use json_view;
