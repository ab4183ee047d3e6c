//! Splits a large watch response into fragments, for watches that allow it.
//!
//! The fragments keep the events in order. Each is below the size limit unless a single event exceeds it, and
//! all but the last have `fragment` set.

use std::collections::VecDeque;

use prost::Message;
use prost::encoding::encoded_len_varint;
use quorate_api::etcdserverpb::WatchResponse;

/// Splits a response into fragments. A response below `bytes_max` is returned whole.
pub(super) fn fragments(response: WatchResponse, bytes_max: usize) -> VecDeque<WatchResponse> {
    if response.events.len() < 2 || response.encoded_len() < bytes_max {
        return VecDeque::from([response]);
    }
    let WatchResponse { events, .. } = response;
    let empty = WatchResponse {
        fragment: true,
        events: Vec::new(),
        ..response
    };
    let empty_bytes = empty.encoded_len();
    let mut parts = VecDeque::new();
    let (mut part, mut bytes) = (empty.clone(), empty_bytes);
    for event in events {
        // Count the event's protobuf tag and length prefix too.
        let length = event.encoded_len();
        let event_bytes = 1 + encoded_len_varint(length as u64) + length;
        if !part.events.is_empty() && bytes + event_bytes >= bytes_max {
            parts.push_back(std::mem::replace(&mut part, empty.clone()));
            bytes = empty_bytes;
        }
        bytes += event_bytes;
        part.events.push(event);
    }
    part.fragment = false;
    parts.push_back(part);
    parts
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_api::etcdserverpb::ResponseHeader;
    use quorate_api::mvccpb::{Event, KeyValue};

    use super::*;

    fn response(values: &[usize]) -> WatchResponse {
        let event = |(number, bytes): (usize, &usize)| Event {
            kv: Some(KeyValue {
                key: Bytes::from(format!("key {number}")),
                value: Bytes::from(vec![7; *bytes]),
                mod_revision: 9,
                ..KeyValue::default()
            }),
            ..Event::default()
        };
        WatchResponse {
            header: Some(ResponseHeader {
                cluster_id: u64::MAX,
                revision: 9,
                ..ResponseHeader::default()
            }),
            watch_id: 5,
            events: values.iter().enumerate().map(event).collect(),
            ..WatchResponse::default()
        }
    }

    #[test]
    fn only_an_oversized_response_is_split() {
        // The value size of each event, and the expected number of events in each fragment.
        let cases: [(&str, &[usize], &[usize]); 7] = [
            ("a small response", &[10, 10, 10], &[3]),
            ("no events", &[], &[0]),
            ("one oversized event", &[5_000], &[1]),
            ("two events per fragment", &[400, 400, 400, 400, 400], &[2, 2, 1]),
            (
                "a large event among small events",
                &[10, 5_000, 10, 10],
                &[1, 1, 2],
            ),
            ("two large events", &[5_000, 5_000], &[1, 1]),
            ("many tiny events", &[1; 200], &[58, 56, 54, 32]),
        ];
        for (case, values, want) in cases {
            let whole = response(values);
            let parts = fragments(whole.clone(), 1_000);
            let counts: Vec<_> = parts.iter().map(|part| part.events.len()).collect();
            assert_eq!(counts, want, "{case}");
            let last = parts.len() - 1;
            let mut events = Vec::new();
            for (index, part) in parts.into_iter().enumerate() {
                assert!(part.encoded_len() < 1_000 || part.events.len() == 1, "{case}");
                assert_eq!(part.fragment, index < last, "{case}");
                assert_eq!((part.watch_id, &part.header), (5, &whole.header), "{case}");
                events.extend(part.events);
            }
            assert_eq!(events, whole.events, "{case}");
        }
    }
}
