//! Generates macros that list the unary methods of `quorate.v1`, so that neither the server nor the client
//! repeats the protos by hand.

use std::error::Error;
use std::fmt::Write;

use prost_types::{FileDescriptorProto, MethodDescriptorProto, ServiceDescriptorProto};

const SERVICES: &[&str] = &[
    "Clients",
    "Data",
    "FencedPrograms",
    "Fencing",
    "Garbage",
    "Index",
    "Query",
    "Root",
    "SegmentIndexes",
    "StaleRoot",
    "WorkerHealth",
    "Workers",
];

const WITH_METHODS: &str = "
/// `with_methods!(Service, callback)` calls `callback!` with one entry for each method of the service:
/// `#[doc] kind snake_case_name \"path\" Request Response;`. The kind is `write`, `read` or `read_stale`.
#[macro_export]
macro_rules! with_methods {";

const WITH_STREAMED_WRITES: &str = "
/// Calls `callback!` with one entry for each write of the `Writes` stream:
/// `\"field\" Variant \"path of the unary method\" Request Response;`.
#[macro_export]
macro_rules! with_streamed_writes {";

/// Returns the source of both macros.
pub(crate) fn generate(files: &[FileDescriptorProto]) -> Result<String, Box<dyn Error>> {
    let files = files.iter().filter(|file| file.package() == "quorate.v1");
    let mut messages = files.clone().flat_map(|file| &file.message_type);
    let stream = messages.find(|message| message.name() == "WriteRequest");
    let streamed = &stream.ok_or("there is no message WriteRequest")?.field;
    let (mut methods, mut writes) = (String::new(), String::new());
    for file in files {
        for (service_index, service) in (0..).zip(&file.service) {
            let mut entries = String::new();
            for (method_index, method) in (0..).zip(&service.method) {
                let signature = signature(service, method);
                let field = streamed
                    .iter()
                    .find(|field| field.type_name() == method.input_type());
                if let Some(field) = field {
                    writeln!(
                        writes,
                        "{:?} {} {signature};",
                        field.name(),
                        camel_case(field.name())
                    )?;
                }
                let kind = match service.name() {
                    "StaleRoot" => "read_stale",
                    // Writes are recognized by their field in `WriteRequest`, except for client registration.
                    "Clients" => "write",
                    _ if field.is_some() => "write",
                    _ => "read",
                };
                let doc = method_comment(file, service_index, method_index);
                writeln!(
                    entries,
                    "#[doc = {doc:?}] {kind} {} {signature};",
                    snake_case(method.name())
                )?;
            }
            if SERVICES.contains(&service.name()) {
                let name = service.name();
                writeln!(
                    methods,
                    "({name}, $callback:ident) => {{ $callback! {{\n{entries}}} }};"
                )?;
            }
        }
    }
    Ok(format!(
        "{WITH_METHODS}\n{methods}}}\n{WITH_STREAMED_WRITES}\n($callback:ident) => {{ $callback! {{\n{writes}}} }};\n}}\n"
    ))
}

fn signature(service: &ServiceDescriptorProto, method: &MethodDescriptorProto) -> String {
    let [request, response] =
        [method.input_type(), method.output_type()].map(|name| name.trim_start_matches(".quorate.v1."));
    format!(
        "\"/quorate.v1.{}/{}\" {request} {response}",
        service.name(),
        method.name()
    )
}

fn method_comment(file: &FileDescriptorProto, service_index: i32, method_index: i32) -> String {
    // The field numbers of `FileDescriptorProto.service` and `ServiceDescriptorProto.method`.
    let path = [6, service_index, 2, method_index];
    let mut locations = file.source_code_info.iter().flat_map(|info| &info.location);
    let location = locations.find(|location| location.path == path);
    location
        .map_or("", |location| location.leading_comments())
        .trim_end()
        .to_owned()
}

fn camel_case(name: &str) -> String {
    let capitalized = |word: &str| word[..1].to_uppercase() + &word[1..];
    name.split('_').map(capitalized).collect()
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
