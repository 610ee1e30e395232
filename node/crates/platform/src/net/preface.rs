//! Lets the HTTP library see the preface of HTTP/2 in one piece.
//!
//! Since 0.1.22, hyper-util reads each connection as HTTP/1 first. It turns to HTTP/2 only if the whole preface has
//! arrived when that fails, and otherwise answers 400. But TCP may divide these bytes anywhere.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

/// The first bytes of a client of HTTP/2 (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Holds back the first bytes of a connection while they are only a part of the preface.
#[derive(Debug)]
pub(crate) struct WholePreface {
    /// The part that has arrived. `None` after the first bytes were passed on.
    held: Option<&'static [u8]>,
}

impl WholePreface {
    pub(crate) const fn new() -> Self {
        Self { held: Some(&[]) }
    }

    /// Reads from `io` into `buf`, which must have room for the preface until the first bytes were read.
    pub(crate) fn poll_read(
        &mut self,
        mut io: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buf.filled().len();
        while let Some(held) = self.held {
            if buf.remaining() < PREFACE.len() {
                return Poll::Ready(Err(io::Error::other(
                    "the buffer is shorter than the preface",
                )));
            }
            buf.put_slice(held);
            let progress = io.as_mut().poll_read(cx, buf);
            let end = buf.filled().len();
            let part = PREFACE.get(..end - start).filter(|part| buf.filled().ends_with(part));
            buf.set_filled(start);
            ready!(progress)?;
            // No new bytes mean that the peer has closed the connection.
            self.held = part.filter(|part| held.len() < part.len() && part.len() < PREFACE.len());
            if self.held.is_none() {
                buf.set_filled(end);
                return Poll::Ready(Ok(()));
            }
        }
        io.poll_read(cx, buf)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::AsyncWriteExt as _;

    use super::*;

    /// Returns what a reader gets after each piece, and after the end of the connection.
    async fn reads(pieces: &[&[u8]]) -> Vec<Vec<u8>> {
        let (mut client, mut server) = tokio::io::duplex(64);
        let mut preface = WholePreface::new();
        let mut read = || {
            let mut bytes = [0; 64];
            let mut buf = ReadBuf::new(&mut bytes);
            let mut cx = Context::from_waker(Waker::noop());
            let progress = preface.poll_read(Pin::new(&mut server), &mut cx, &mut buf);
            assert!(matches!(progress, Poll::Ready(Ok(()))) || buf.filled().is_empty());
            buf.filled().to_vec()
        };
        let mut reads = Vec::new();
        for piece in pieces {
            client.write_all(piece).await.unwrap();
            reads.push(read());
        }
        drop(client);
        reads.push(read());
        reads
    }

    #[tokio::test]
    async fn a_divided_preface_is_read_whole() {
        for at in 1..PREFACE.len() {
            let (first, second) = PREFACE.split_at(at);
            assert_eq!(reads(&[first, second, b"PRI"]).await, [b"", PREFACE, b"PRI", b""]);
        }
    }

    #[tokio::test]
    async fn other_bytes_are_read_as_soon_as_they_differ_or_end() {
        assert_eq!(reads(&[b"G", b"ET"]).await, ["G", "ET", ""].map(str::as_bytes));
        assert_eq!(reads(&[b"P", b"OST"]).await, ["", "POST", ""].map(str::as_bytes));
        assert_eq!(reads(&[b"PRI"]).await, ["", "PRI"].map(str::as_bytes));
    }
}
