//! The traits of writes that carry a request id, implemented for every write of the `Writes` stream.

use quorate_api::v1;

/// A `quorate.v1` write that the cluster applies at most once. Every write with a request id implements this
/// trait. The client overwrites the message's `request` field.
pub trait DeduplicatedWrite: prost::Message + Clone + sealed::Write {
    /// The response type.
    type Answer: Send + 'static;

    /// Extracts the response from a stream message; `None` if it belongs to another type of write.
    #[doc(hidden)]
    fn answer(response: v1::write_response::Answer) -> Option<Self::Answer>;
}

pub(crate) mod sealed {
    use quorate_api::v1;

    /// The methods of a write that only this crate uses.
    pub trait Write: Sized + 'static {
        const NAME: &'static str;
        fn with_request_id(self, id: v1::RequestId) -> Self;
        /// Wraps the write in the message type of the `Writes` stream.
        fn streamed(self) -> v1::write_request::Write;
    }
}

/// A write that can be sent as a unary call.
pub(crate) trait UnaryWrite: DeduplicatedWrite {
    const PATH: &'static str;
}

pub(crate) fn streamed_with_id(
    write: &v1::write_request::Write,
    id: v1::RequestId,
) -> v1::write_request::Write {
    let mut write = write.clone();
    set_id(&mut write, id);
    write
}

macro_rules! writes {
    ($($field:literal $variant:ident $path:literal $request:ident $response:ident;)*) => {
        fn set_id(write: &mut v1::write_request::Write, id: v1::RequestId) {
            match write {
                $(v1::write_request::Write::$variant(write) => write.request = Some(id),)*
            }
        }

        $(
            impl DeduplicatedWrite for v1::$request {
                type Answer = v1::$response;

                fn answer(response: v1::write_response::Answer) -> Option<Self::Answer> {
                    match response {
                        v1::write_response::Answer::$variant(response) => Some(response),
                        _ => None,
                    }
                }
            }

            impl sealed::Write for v1::$request {
                const NAME: &'static str = stringify!($variant);

                fn with_request_id(mut self, id: v1::RequestId) -> Self {
                    self.request = Some(id);
                    self
                }

                fn streamed(self) -> v1::write_request::Write {
                    v1::write_request::Write::$variant(self)
                }
            }

            impl UnaryWrite for v1::$request {
                const PATH: &'static str = $path;
            }
        )*
    };
}

quorate_api::with_streamed_writes!(writes);
