//! The silence of a region in a drill: its nodes exchange nothing with those of other regions.
//!
//! The connections end, as when the region's processes are killed. No call is answered with a special
//! error, so nothing in another region can treat the drill better than a real loss.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll},
    time::Duration,
};

use exequatur_platform::sync::lock;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};

/// The time until which this node is silent. All clones share it. It is a time and not a flag, so that
/// the silence also ends if the task that keeps it hangs.
#[derive(Clone, Debug, Default)]
pub struct Silence(Arc<Mutex<Option<Instant>>>);

impl Silence {
    /// Keeps the node silent for this time from now. Zero ends the silence.
    pub fn keep_for(&self, time: Duration) {
        *lock(&self.0) = (!time.is_zero()).then(|| Instant::now() + time);
    }

    /// Returns whether the node is silent.
    #[must_use]
    pub fn is_kept(&self) -> bool {
        lock(&self.0).is_some_and(|until| Instant::now() < until)
    }
}

/// A connection that fails at its next use during a silence.
#[derive(Debug)]
pub(crate) struct SilencedIo<Io> {
    io: Io,
    /// `None` if no silence affects the connection.
    silence: Option<Silence>,
}

impl<Io: Unpin> SilencedIo<Io> {
    pub(crate) const fn new(io: Io, silence: Option<Silence>) -> Self {
        Self { io, silence }
    }

    fn open(&mut self) -> io::Result<Pin<&mut Io>> {
        if self.silence.as_ref().is_some_and(Silence::is_kept) {
            let text = "a drill keeps this region silent";
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, text));
        }
        Ok(Pin::new(&mut self.io))
    }
}

impl<Io: AsyncRead + Unpin> AsyncRead for SilencedIo<Io> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().open()?.poll_read(cx, buffer)
    }
}

impl<Io: AsyncWrite + Unpin> AsyncWrite for SilencedIo<Io> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().open()?.poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().open()?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().open()?.poll_shutdown(cx)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().open()?.poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn nothing_passes_until_the_silence_ends_by_itself() {
        let silence = Silence::default();
        let (near, mut far) = duplex(8);
        let mut near = SilencedIo::new(near, Some(silence.clone()));
        far.write_u8(1).await.unwrap();
        silence.keep_for(Duration::from_secs(10));
        assert!(near.read_u8().await.is_err() && near.write_u8(2).await.is_err());
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(near.read_u8().await.unwrap(), 1);
    }
}
