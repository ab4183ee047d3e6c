//! Generates the tables with which `entry_limit` finds the lists in an encoded request.

use std::collections::BTreeMap;
use std::fmt::Write;

use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};

/// The messages by their full names, such as `.etcdserverpb.TxnRequest`.
type Messages<'a> = BTreeMap<String, &'a DescriptorProto>;

/// Returns the source of `SHAPES` and `shape_of`. They leave out all that neither is nor contains a list.
pub(crate) fn generate(files: &[FileDescriptorProto]) -> Result<String, std::fmt::Error> {
    let mut messages = Messages::new();
    for file in files {
        collect(&format!(".{}", file.package()), &file.message_type, &mut messages);
    }
    let with_lists = with_lists(&messages);
    let shape_of = |name: &str| with_lists.iter().position(|known| *known == name);

    let mut source = String::from("static SHAPES: &[&[Field]] = &[\n");
    for name in &with_lists {
        source.push_str("&[");
        for field in &messages[*name].field {
            let (number, is_list, shape) = (field.number(), is_list(field), shape_of(field.type_name()));
            if is_list || shape.is_some() {
                write!(
                    source,
                    "Field {{ number: {number}, is_list: {is_list}, shape: {shape:?} }}, "
                )?;
            }
        }
        source.push_str("],\n");
    }
    source.push_str("];\n\nfn shape_of(path: &str) -> Option<usize> {\nmatch path {\n");
    for file in files {
        for service in &file.service {
            for method in &service.method {
                if let Some(shape) = shape_of(method.input_type()) {
                    let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    writeln!(source, "{path:?} => Some({shape}),")?;
                }
            }
        }
    }
    source.push_str("_ => None,\n}\n}\n");
    Ok(source)
}

fn collect<'a>(scope: &str, declared: &'a [DescriptorProto], messages: &mut Messages<'a>) {
    for message in declared {
        let name = format!("{scope}.{}", message.name());
        collect(&name, &message.nested_type, messages);
        messages.insert(name, message);
    }
}

/// A list of numbers does not count, because it takes at most eight times its size to decode.
fn is_list(field: &FieldDescriptorProto) -> bool {
    field.label() == Label::Repeated && matches!(field.r#type(), Type::Message | Type::String | Type::Bytes)
}

/// The messages that contain a list at any depth.
fn with_lists<'a>(messages: &'a Messages<'_>) -> Vec<&'a str> {
    let mut found: Vec<&str> = Vec::new();
    loop {
        let before = found.len();
        for (name, message) in messages {
            let mut fields = message.field.iter();
            let has_list = fields.any(|field| is_list(field) || found.contains(&field.type_name()));
            if has_list && !found.contains(&name.as_str()) {
                found.push(name);
            }
        }
        if found.len() == before {
            return found;
        }
    }
}
