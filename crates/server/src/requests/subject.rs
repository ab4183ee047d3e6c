//! Names the keys or the object of a request, from the first bytes of its message.
//!
//! Only listed fields are shown, so a new field cannot bring a value or a secret into the log.

use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use quorate_types::text::truncate;

const TEXT_FIELDS: [&str; 15] = [
    "alias",
    "collection",
    "database",
    "key",
    "name",
    "new_name",
    "node",
    "peerURLs",
    "peer_address",
    "pool",
    "prefix",
    "range_end",
    "role",
    "to",
    "user",
];
/// Request ids, and the fencing tokens of workers.
const HIDDEN_FIELDS: [&str; 4] = ["fence", "request", "tag", "token"];
const FIELDS_MAX: usize = 12;
const DEPTH_MAX: usize = 4;
const TEXT_CHARS_MAX: usize = 128;

/// Shortens a key or a name, and escapes all that could pass for another field or line.
pub(super) fn text(bytes: &[u8]) -> String {
    let mut escaped = String::new();
    for chunk in bytes[..bytes.len().min(4 * TEXT_CHARS_MAX + 4)].utf8_chunks() {
        escaped.extend(chunk.valid().escape_debug());
        escaped.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    truncate(&escaped.replace(' ', "\\x20"), TEXT_CHARS_MAX)
}

/// For example `key=/jobs/ range_end=/jobs0 limit=10`. The message may be cut off or malformed.
pub(super) fn describe(descriptor: &MessageDescriptor, message: &[u8]) -> String {
    let mut fields = Vec::new();
    collect(descriptor, message, 0, &mut fields);
    fields.truncate(FIELDS_MAX);
    fields.join(" ")
}

/// The return value only serves to exit early with `?`.
fn collect(
    descriptor: &MessageDescriptor,
    mut bytes: &[u8],
    depth: usize,
    fields: &mut Vec<String>,
) -> Option<()> {
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(&mut bytes).ok()?;
        let field = descriptor.get_field(number);
        let field = field.filter(|field| !field.is_map() && !HIDDEN_FIELDS.contains(&field.name()));
        let length = match wire_type {
            WireType::Varint => bytes.iter().position(|byte| *byte < 0x80)? + 1,
            WireType::LengthDelimited => usize::try_from(decode_varint(&mut bytes).ok()?).ok()?,
            WireType::SixtyFourBit => 8,
            WireType::ThirtyTwoBit => 4,
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        let mut value = bytes.split_off(..length.min(bytes.len()))?;
        let Some(field) = field else { continue };
        match field.kind() {
            Kind::Message(inner) if depth < DEPTH_MAX => {
                fields.extend(field.containing_oneof().map(|_| field.name().to_owned()));
                collect(&inner, value, depth + 1, fields);
            }
            Kind::String | Kind::Bytes if TEXT_FIELDS.contains(&field.name()) => {
                let shown = text(value);
                let cut = if value.len() < length && !shown.ends_with('…') {
                    "…"
                } else {
                    ""
                };
                fields.push(format!("{}={shown}{cut}", field.name()));
            }
            Kind::Bool | Kind::Enum(_) | Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 => {
                // A repeated field has several.
                while let Ok(number) = decode_varint(&mut value) {
                    fields.push(format!("{}={}", field.name(), show_number(&field, number)));
                }
            }
            _ => {}
        }
    }
    None
}

fn show_number(field: &FieldDescriptor, number: u64) -> String {
    match field.kind() {
        Kind::Bool => (number != 0).to_string(),
        Kind::Enum(values) => {
            let value = i32::try_from(number)
                .ok()
                .and_then(|number| values.get_value(number));
            value.map_or_else(|| number.to_string(), |value| value.name().to_owned())
        }
        // etcdctl prints the ids of leases and members in hexadecimal.
        _ if field.name() == "lease" || field.name().ends_with("ID") => format!("{number:x}"),
        Kind::Int32 | Kind::Int64 => number.cast_signed().to_string(),
        _ => number.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use prost_reflect::{DynamicMessage, Value};
    use quorate_api::etcdserverpb::PutRequest;

    use super::*;
    use crate::descriptors;

    #[test]
    fn a_key_is_escaped_and_a_value_is_hidden_wherever_the_message_is_cut() {
        let descriptor = descriptors::pool()
            .get_message_by_name("etcdserverpb.PutRequest")
            .unwrap();
        let put = PutRequest {
            key: b"a b\n\x1b\xff\"".to_vec().into(),
            value: "secret".into(),
            lease: 255,
            ..Default::default()
        };
        let encoded = put.encode_to_vec();
        assert_eq!(
            describe(&descriptor, &encoded),
            r#"key=a\x20b\n\u{1b}\xff\" lease=ff"#
        );
        for length in 0..encoded.len() {
            assert!(!describe(&descriptor, &encoded[..length]).contains("se"));
        }
        assert_eq!(text(&[b'k'; 10_000]).chars().count(), TEXT_CHARS_MAX);
    }

    #[test]
    fn no_message_shows_a_value_a_password_or_a_token() {
        let mut checked = 0;
        for descriptor in descriptors::pool().all_messages() {
            for name in ["value", "payload", "password", "hashedPassword", "token"] {
                for secret in [Value::String("secret".into()), Value::Bytes("secret".into())] {
                    let mut message = DynamicMessage::new(descriptor.clone());
                    if message.try_set_field_by_name(name, secret).is_ok() {
                        assert_eq!(describe(&descriptor, &message.encode_to_vec()), "");
                        checked += 1;
                    }
                }
            }
        }
        assert!(checked > 10);
    }
}
