//! Formats requests and responses briefly, for violation messages.

use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::response_op::Response;
use quorate_api::mvccpb::KeyValue;

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn range(key: &[u8], range_end: &[u8]) -> String {
    match range_end {
        [] => text(key),
        end => format!("{}..{}", text(key), text(end)),
    }
}

pub(super) fn key_value(kv: &KeyValue) -> String {
    format!(
        "{}={} (created {}, modified {}, version {})",
        text(&kv.key),
        text(&kv.value),
        kv.create_revision,
        kv.mod_revision,
        kv.version
    )
}

fn list(kvs: &[KeyValue]) -> String {
    let each: Vec<String> = kvs.iter().map(key_value).collect();
    format!("[{}]", each.join(", "))
}

pub(super) fn request(sent: &Request) -> String {
    match sent {
        Request::RequestRange(sent) => match sent.revision {
            0 => format!("get {}", range(&sent.key, &sent.range_end)),
            old => format!("get {} at {old}", range(&sent.key, &sent.range_end)),
        },
        Request::RequestPut(sent) => format!("put {}={}", text(&sent.key), text(&sent.value)),
        Request::RequestDeleteRange(sent) => format!("delete {}", range(&sent.key, &sent.range_end)),
        Request::RequestTxn(sent) => {
            let branch = |ops: &[quorate_api::etcdserverpb::RequestOp]| {
                let ops: Vec<String> = ops
                    .iter()
                    .filter_map(|op| op.request.as_ref())
                    .map(request)
                    .collect();
                ops.join(", ")
            };
            let compares: Vec<String> = sent.compare.iter().map(|cmp| text(&cmp.key)).collect();
            format!(
                "txn on {} ({}; else {})",
                compares.join(", "),
                branch(&sent.success),
                branch(&sent.failure)
            )
        }
    }
}

pub(super) fn response(received: &Response) -> String {
    match received {
        Response::ResponseRange(received) => format!("{} of {}", list(&received.kvs), received.count),
        Response::ResponsePut(received) => received.prev_kv.as_ref().map_or("done".to_owned(), key_value),
        Response::ResponseDeleteRange(received) => {
            format!("{} deleted {}", received.deleted, list(&received.prev_kvs))
        }
        Response::ResponseTxn(received) => {
            let each: Vec<String> = received
                .responses
                .iter()
                .filter_map(|op| op.response.as_ref())
                .map(response)
                .collect();
            format!("{}: {}", received.succeeded, each.join(", "))
        }
    }
}
