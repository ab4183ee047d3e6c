//! Direct lines: connections to the peers' port without HTTP/2, for one small question at a time.
//!
//! Over gRPC a question passes several tasks at either end, and each wakes a thread. Here whoever asks writes and reads the socket itself,
//! and one task answers. `DirectGreeting` in `peer.proto` has the format.
//!
//! Promises: an answer always belongs to the question, since asking takes the line and only an answer gives it back. A stranger costs 64 KiB
//! and, after its first byte, [`GREETING_TIMEOUT`] at most. Left out on purpose: errors, pings and flow control; a line just ends. When it is worth using
//! ([`crate::forward`]).

use std::io;
use std::time::Duration;

use prost::Message;
use quorate_host::{Io, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;
use tonic::Status;

use super::caller::Caller;
use super::serve::GREETING_TIMEOUT;
use super::wire::{self, direct_question::Call};

/// What a direct line begins with; HTTP/2 begins with `P`.
pub(super) const FIRST_BYTE: u8 = b'Q';
/// A line on which nothing is asked for so long is closed: its other end may be gone without a word.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The end that asks.
pub(crate) struct DirectLine(Frames<Stream>);

impl DirectLine {
    /// Greets over a new connection. Fails when the peer does not admit `caller`, or knows no such lines.
    pub(super) async fn open(mut stream: Stream, caller: Caller) -> io::Result<Self> {
        stream.write_u8(FIRST_BYTE).await?;
        let mut frames = Frames(BufReader::new(stream));
        frames.write(&caller.greeting().encode_to_vec()).await?;
        let wire::Blank {} = frames.read().await?;
        Ok(Self(frames))
    }

    /// `A` is what this call is answered with.
    pub(crate) async fn ask<A: Message + Default>(mut self, call: Call) -> io::Result<(Self, A)> {
        let question = wire::DirectQuestion { call: Some(call) };
        self.0.write(&question.encode_to_vec()).await?;
        let answer = self.0.read().await?;
        Ok((self, answer))
    }
}

/// Who answers on direct lines.
pub(super) trait Answerer {
    /// Whether `caller` may ask.
    fn greet(&self, caller: Caller) -> Result<(), Status>;

    /// The encoded answer, if it still may.
    fn answer(&self, caller: Caller, call: Call) -> impl Future<Output = Result<Vec<u8>, Status>> + Send;
}

/// Answers on a connection whose [`FIRST_BYTE`] was read, until something ends it.
pub(super) async fn serve(connection: impl Io, answerer: &impl Answerer) -> io::Result<()> {
    let mut frames = Frames(BufReader::new(connection));
    let greeting = timeout(GREETING_TIMEOUT, frames.read()).await??;
    let caller = Caller::of_greeting(&greeting).ok_or_else(|| io::Error::other("malformed handshake"))?;
    answerer.greet(caller).map_err(io::Error::other)?;
    let mut answer = wire::Blank {}.encode_to_vec();
    loop {
        let next = async {
            frames.write(&answer).await?;
            frames.read().await
        };
        let wire::DirectQuestion { call } = timeout(SILENCE_MAX, next).await??;
        let call = call.ok_or_else(|| io::Error::other("unknown request type"))?;
        answer = answerer.answer(caller, call).await.map_err(io::Error::other)?;
    }
}

/// Messages behind their lengths.
struct Frames<S>(BufReader<S>);

impl<S: Io> Frames<S> {
    async fn write(&mut self, message: &[u8]) -> io::Result<()> {
        let length = u16::try_from(message.len()).map_err(io::Error::other)?;
        // In one piece, so that the peer wakes once.
        self.0
            .write_all(&[&length.to_be_bytes(), message].concat())
            .await?;
        self.0.flush().await
    }

    async fn read<M: Message + Default>(&mut self) -> io::Result<M> {
        let mut message = vec![0; self.0.read_u16().await?.into()];
        self.0.read_exact(&mut message).await?;
        Ok(M::decode(&message[..])?)
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::{BootId, ClusterId, Incarnation, NodeId};
    use tokio::io::duplex;
    use tokio::time::Instant;

    use super::*;

    const MEMBER: Caller = Caller {
        cluster: ClusterId(u128::from_be_bytes([b'c'; 16])),
        from: NodeId(1),
        to: NodeId(2),
        boot: BootId(u128::from_be_bytes([b'b'; 16])),
        incarnation: Incarnation(u128::from_be_bytes([b'i'; 16])),
    };
    // Golden bytes: replicas of two releases talk to one another.
    const GREETING: &[u8] =
        b"\0\x3a\x0a\x10cccccccccccccccc\x10\x01\x18\x02\x22\x10bbbbbbbbbbbbbbbb\x2a\x10iiiiiiiiiiiiiiii";
    const WELCOME: &[u8] = b"\0\0";
    const QUESTION: &[u8] = b"\0\x02\x12\0";
    const ANSWER: &[u8] = b"\0\x04\x08\x07\x10\x01";
    const VOTE: wire::Vote = wire::Vote {
        term: 7,
        node: 1,
        committed: false,
    };

    /// Tells [`MEMBER`] its vote, and nobody anything else.
    struct Voter;

    impl Answerer for Voter {
        fn greet(&self, caller: Caller) -> Result<(), Status> {
            (caller == MEMBER)
                .then_some(())
                .ok_or(Status::permission_denied(""))
        }

        async fn answer(&self, _: Caller, call: Call) -> Result<Vec<u8>, Status> {
            match call {
                Call::SavedVote(_) => Ok(VOTE.encode_to_vec()),
                _ => Err(Status::permission_denied("")),
            }
        }
    }

    #[tokio::test]
    async fn what_an_asker_sends_and_understands() {
        let (near, mut far) = duplex(1_024);
        far.write_all(&[WELCOME, ANSWER, &ANSWER[..4]].concat())
            .await
            .unwrap();
        far.shutdown().await.unwrap();
        let call = || Call::SavedVote(wire::Blank {});
        let line = DirectLine::open(Stream::new(near), MEMBER).await.unwrap();
        let (line, vote) = line.ask::<wire::Vote>(call()).await.unwrap();
        assert_eq!(vote, VOTE);
        assert!(line.ask::<wire::Vote>(call()).await.is_err(), "half an answer");
        let mut sent = Vec::new();
        far.read_to_end(&mut sent).await.unwrap();
        assert_eq!(sent, [b"Q", GREETING, QUESTION, QUESTION].concat());
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_answered_and_when_a_line_ends() {
        let mut stranger = GREETING.to_vec();
        stranger[4] = b'x';
        let at_once = Duration::ZERO;
        let cases: [(&str, &[&[u8]], &[&[u8]], Duration); 9] = [
            (
                "two questions",
                &[GREETING, QUESTION, QUESTION],
                &[WELCOME, ANSWER, ANSWER],
                SILENCE_MAX,
            ),
            ("nothing", &[], &[], GREETING_TIMEOUT),
            ("half a greeting", &[&GREETING[..9]], &[], GREETING_TIMEOUT),
            ("an empty greeting", &[b"\0\0", QUESTION], &[], at_once),
            ("another cluster", &[&stranger, QUESTION], &[], at_once),
            ("the longest garbage", &[&[0xff; 65_537]], &[], at_once),
            (
                "an empty question",
                &[GREETING, b"\0\0", QUESTION],
                &[WELCOME],
                at_once,
            ),
            (
                "one of a later release",
                &[GREETING, b"\0\x02\x7a\0"],
                &[WELCOME],
                at_once,
            ),
            (
                "a refused one",
                &[GREETING, b"\0\x02\x0a\0", QUESTION],
                &[WELCOME],
                at_once,
            ),
        ];
        for (name, sent, want, want_after) in cases {
            let (near, mut far) = duplex(128 * 1_024);
            far.write_all(&sent.concat()).await.unwrap();
            let begun = Instant::now();
            serve(near, &Voter).await.expect_err(name);
            let mut heard = Vec::new();
            far.read_to_end(&mut heard).await.unwrap();
            assert_eq!((heard, begun.elapsed()), (want.concat(), want_after), "{name}");
        }
    }
}
