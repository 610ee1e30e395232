//! The call by which a machine that is no member asks for a report on its region. It has its own
//! application protocol at the peer port, so a node that does not know it says so in the TLS handshake.
//!
//! This module only carries it. Each end sends one message, and then closes its direction.

use std::{io, sync::Arc};

use exequatur_core::fixed::FixedBytes;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{limits::MESSAGE_BYTES_MAX, transport::PeerIo};

/// The name of the protocol for ALPN (RFC 7301).
pub(super) const INQUIRY_PROTOCOL: &[u8] = b"exequatur-inquiry/2";
/// The maximum size of a request, which anyone can send.
pub(super) const REQUEST_BYTES_MAX: usize = 8 * 1024;

/// Answers a request that has arrived on the connection with this id. An empty answer means that the node
/// does not serve.
pub type InquiryResponder =
    Arc<dyn Fn(Vec<u8>, FixedBytes<32>) -> BoxFuture<'static, Vec<u8>> + Send + Sync>;

/// Sends a request, and returns the answer.
///
/// # Errors
/// The connection fails, or the answer is larger than any message between nodes.
pub async fn send_inquiry(mut io: impl PeerIo, request: &[u8]) -> io::Result<Vec<u8>> {
    send(&mut io, request).await?;
    receive(&mut io, MESSAGE_BYTES_MAX).await
}

/// Reads a request, and sends the answer.
pub(super) async fn serve(
    mut io: impl PeerIo,
    channel: FixedBytes<32>,
    responder: &InquiryResponder,
) -> io::Result<()> {
    let request = receive(&mut io, REQUEST_BYTES_MAX).await?;
    let answer = responder(request, channel).await;
    send(&mut io, &answer).await
}

async fn send(io: &mut impl PeerIo, message: &[u8]) -> io::Result<()> {
    io.write_all(message).await?;
    io.shutdown().await
}

async fn receive(io: &mut impl PeerIo, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut message = Vec::new();
    // One more byte shows that the message is too large, instead of cutting it silently.
    io.take(bytes_max as u64 + 1).read_to_end(&mut message).await?;
    if message.len() > bytes_max {
        return Err(io::Error::other(format!("the message has more than {bytes_max} bytes")));
    }
    Ok(message)
}
