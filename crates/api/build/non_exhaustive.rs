//! Selects the generated types that are `#[non_exhaustive]`, so that they can gain fields and variants.

use std::collections::BTreeSet;

use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};

/// The types that were released without the attribute. Adding it would break their literals and patterns.
pub(crate) fn released_exhaustive() -> BTreeSet<&'static str> {
    let lines = include_str!("exhaustive.txt").lines();
    lines.filter(|line| !line.starts_with('#')).collect()
}

/// Returns the full names of all other messages, oneofs and enums.
///
/// They have no leading dot. With one, prost would also apply the attribute to nested types, and so repeat it.
pub(crate) fn select(files: &[FileDescriptorProto]) -> Vec<String> {
    let mut names = Vec::new();
    // The well-known types come from `prost-types`.
    for file in files.iter().filter(|file| file.package() != "google.protobuf") {
        add_types(file.package(), &file.message_type, &file.enum_type, &mut names);
    }
    let exhaustive = released_exhaustive();
    names.retain(|name| !exhaustive.contains(name.as_str()));
    names
}

fn add_types(
    scope: &str,
    messages: &[DescriptorProto],
    enums: &[EnumDescriptorProto],
    names: &mut Vec<String>,
) {
    names.extend(enums.iter().map(|item| format!("{scope}.{}", item.name())));
    // A map's entry and an `optional` field's oneof have descriptors, but no Rust types.
    for message in messages {
        if message
            .options
            .as_ref()
            .is_some_and(|options| options.map_entry())
        {
            continue;
        }
        let name = format!("{scope}.{}", message.name());
        for (index, oneof) in (0..).zip(&message.oneof_decl) {
            let mut fields = message.field.iter();
            if fields.any(|field| field.oneof_index == Some(index) && !field.proto3_optional()) {
                names.push(format!("{name}.{}", oneof.name()));
            }
        }
        add_types(&name, &message.nested_type, &message.enum_type, names);
        names.push(name);
    }
}
