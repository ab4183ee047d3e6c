//! Checks which generated types are `#[non_exhaustive]`.

use std::fs;

use prost::Message;
use prost_types::{FileDescriptorProto, FileDescriptorSet};

#[path = "../build/non_exhaustive.rs"]
mod non_exhaustive;

const RELEASED_EXHAUSTIVE_TYPES: usize = 482;

fn files() -> Vec<FileDescriptorProto> {
    FileDescriptorSet::decode(crate::DESCRIPTORS)
        .expect("valid descriptors")
        .file
}

#[test]
fn only_released_types_are_exhaustive() {
    let listed = non_exhaustive::released_exhaustive().len();
    assert_eq!(listed, RELEASED_EXHAUSTIVE_TYPES, "exhaustive.txt never changes");

    let mut code = String::new();
    for entry in fs::read_dir(env!("OUT_DIR")).expect("the generated files") {
        let path = entry.expect("an entry").path();
        if path.extension().is_some_and(|extension| extension == "rs") {
            code += &fs::read_to_string(path).expect("a text file");
        }
    }
    let derives = ["::prost::Message", "::prost::Oneof", "::prost::Enumeration"];
    let types: usize = derives.iter().map(|derive| code.matches(*derive).count()).sum();
    let marked = code.matches("#[non_exhaustive]").count();
    assert_eq!(marked, non_exhaustive::select(&files()).len());
    assert_eq!(types - marked, listed);
}

#[test]
fn new_messages_oneofs_and_enums_are_selected_at_any_depth() {
    let mut files = files();
    let before = non_exhaustive::select(&files);
    let file = files
        .iter_mut()
        .find(|file| file.name() == "quorate/v1/pool.proto");
    let messages = &mut file.expect("a released file").message_type;
    let [with_oneof, with_enum] = ["JoinPoolRequest", "RunOrder"].map(|name| {
        let index = messages.iter().position(|message| message.name() == name);
        index.expect("a released message")
    });
    let [top_level, nested] = [with_oneof, with_enum].map(|index| {
        let mut copy = messages[index].clone();
        copy.name = Some("New".to_owned());
        copy
    });
    messages[with_enum].nested_type.push(nested);
    messages.push(top_level);

    let mut added = non_exhaustive::select(&files);
    added.retain(|name| !before.contains(name));
    added.sort();
    let want = [
        "quorate.v1.New",
        "quorate.v1.New.kind",
        "quorate.v1.RunOrder.New",
        "quorate.v1.RunOrder.New.Action",
    ];
    assert_eq!(added, want);
}
