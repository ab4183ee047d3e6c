//! Dynamically typed etcd messages, so that scripts can set any field and responses are compared in every
//! field, including unknown ones.
//!
//! Requests are written in protobuf's text format. A response becomes one line for each field that is set, in
//! field number order. The module `response` compares the lines.

use std::fmt::Write;
use std::sync::LazyLock;

use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, MethodDescriptor, Value};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use crate::response::Line;

/// The protobuf packages whose methods the test scripts can call.
const PACKAGES: [&str; 3] = ["etcdserverpb", "v3lockpb", "v3electionpb"];

static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(quorate_api::DESCRIPTORS).expect("the built-in descriptors are valid")
});

pub(crate) fn method(name: &str) -> Option<MethodDescriptor> {
    POOL.services()
        .filter(|service| PACKAGES.contains(&service.package_name()))
        .flat_map(|service| service.methods().collect::<Vec<_>>())
        .find(|method| method.name() == name)
}

pub(crate) fn parse(kind: MessageDescriptor, text: &str) -> Result<DynamicMessage, String> {
    DynamicMessage::parse_text_format(kind, text).map_err(|error| error.to_string())
}

pub(crate) fn integer_field(message: &DynamicMessage, path: &[&str]) -> Option<i128> {
    let (first, rest) = path.split_first()?;
    let value = message.get_field_by_name(first)?;
    match value.as_message() {
        Some(inner) => integer_field(inner, rest),
        None => value.as_i64().map(i128::from).or(value.as_u64().map(i128::from)),
    }
}

/// Returns a string field, unless it is empty.
pub(crate) fn string_field(message: &DynamicMessage, field: &str) -> Option<String> {
    let value = message.get_field_by_name(field)?;
    value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

/// Returns one line for each field that is set, with `path` as the prefix of the names.
pub(crate) fn to_lines(path: &str, message: &DynamicMessage) -> Vec<Line> {
    let mut lines = Vec::new();
    flatten(path, message, &mut lines);
    lines
}

fn flatten(path: &str, message: &DynamicMessage, lines: &mut Vec<Line>) {
    let before = lines.len();
    let prefix = if path.is_empty() {
        String::new()
    } else {
        format!("{path}.")
    };
    for (field, value) in message.fields() {
        let path = format!("{prefix}{}", field.name());
        match value {
            Value::List(values) => {
                for (index, value) in values.iter().enumerate() {
                    flatten_value(&format!("{path}[{index}]"), value, &field.kind(), lines);
                }
            }
            value => flatten_value(&path, value, &field.kind(), lines),
        }
    }
    for unknown in message.unknown_fields() {
        let path = format!("{prefix}unknown {}", unknown.number());
        lines.push(Line::new(path, format!("{unknown:?}")));
    }
    // An empty message differs from an absent one.
    if lines.len() == before && !path.is_empty() {
        lines.push(Line::new(path, "{}"));
    }
}

fn flatten_value(path: &str, value: &Value, kind: &Kind, lines: &mut Vec<Line>) {
    let text = match value {
        Value::Message(message) => return flatten(path, message, lines),
        Value::Bytes(bytes) => escape(bytes),
        Value::String(text) => escape(text.as_bytes()),
        Value::EnumNumber(number) => {
            let named = kind.as_enum().and_then(|kind| kind.get_value(*number));
            named.map_or_else(|| number.to_string(), |value| value.name().to_owned())
        }
        Value::Bool(value) => value.to_string(),
        Value::I32(value) => value.to_string(),
        Value::I64(value) => value.to_string(),
        Value::U32(value) => value.to_string(),
        Value::U64(value) => value.to_string(),
        // etcd's messages use no other types.
        other => format!("{other:?}"),
    };
    lines.push(Line::new(path, text));
}

/// Keeps printable ASCII, and escapes other bytes as hex.
fn escape(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for byte in bytes {
        match byte {
            b'\\' => text.push_str("\\\\"),
            b' '..=b'~' => text.push(char::from(*byte)),
            _ => drop(write!(text, "\\x{byte:02x}")),
        }
    }
    text
}

/// A tonic codec for dynamic messages. It holds the descriptor of the response type.
#[derive(Debug, Clone)]
pub(crate) struct DynamicCodec(pub(crate) MessageDescriptor);

impl Codec for DynamicCodec {
    type Encode = DynamicMessage;
    type Decode = DynamicMessage;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        self.clone()
    }

    fn decoder(&mut self) -> Self {
        self.clone()
    }
}

impl Encoder for DynamicCodec {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, message: DynamicMessage, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message
            .encode(to)
            .map_err(|error| Status::internal(error.to_string()))
    }
}

impl Decoder for DynamicCodec {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        DynamicMessage::decode(self.0.clone(), from)
            .map(Some)
            .map_err(|error| Status::internal(error.to_string()))
    }
}
