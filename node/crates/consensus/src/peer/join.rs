//! The one call that a region can make before it belongs to the federation: it sends its request to
//! join, and gets an answer. The call has its own application protocol at the peer port. The caller
//! verifies the node by its invite, and the node verifies the signatures of the request.

use std::{io, sync::Arc};

use exequatur_ledger::{
    envelope::{BODY_BYTES_MAX, FRAME_BYTES},
    membership::{JoinAnswer, RegionRequest},
};
use futures_util::future::BoxFuture;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::transport::PeerIo;

/// The name of the protocol for ALPN (RFC 7301).
pub(super) const JOIN_PROTOCOL: &[u8] = b"exequatur-join/2";

/// Answers the request of a region.
pub type JoinResponder = Arc<dyn Fn(RegionRequest) -> BoxFuture<'static, JoinAnswer> + Send + Sync>;

/// Sends a request, and returns the answer.
pub(super) async fn call(mut io: impl PeerIo, request: &RegionRequest) -> io::Result<JoinAnswer> {
    send(&mut io, &request.seal()).await?;
    JoinAnswer::open(&receive(&mut io).await?).map_err(io::Error::other)
}

/// Reads a request, and sends the answer.
pub(super) async fn serve(mut io: impl PeerIo, responder: &JoinResponder) -> io::Result<()> {
    let request = RegionRequest::open(&receive(&mut io).await?).map_err(io::Error::other)?;
    send(&mut io, &responder(request).await.seal()).await
}

async fn send(io: &mut impl PeerIo, frame: &[u8]) -> io::Result<()> {
    io.write_all(frame).await?;
    io.shutdown().await
}

async fn receive(io: &mut impl PeerIo) -> io::Result<Vec<u8>> {
    let mut frame = Vec::new();
    io.take((FRAME_BYTES + BODY_BYTES_MAX + 1) as u64).read_to_end(&mut frame).await?;
    Ok(frame)
}
