//! A socket in memory, for operators in the node's own process, such as those of a simulated world.
//! Above it, their requests are handled like those on the Unix socket.

use std::io;

use exequatur_platform::net::listener::{Listener, RemoteOrigin};
use tokio::{
    io::{DuplexStream, duplex},
    sync::mpsc,
};

/// The number of bytes that each direction of a connection buffers.
const BUFFER_BYTES: usize = 256 * 1024;

/// Opens connections to a listener in memory: see [`AdminListener::in_memory`](super::AdminListener::in_memory).
/// It is cheap to clone.
#[derive(Clone, Debug)]
pub struct MemoryConnector(mpsc::UnboundedSender<DuplexStream>);

/// The listening end.
pub(super) struct MemorySocket(mpsc::UnboundedReceiver<DuplexStream>);

/// Creates both ends.
pub(super) fn socket() -> (MemorySocket, MemoryConnector) {
    let (sender, receiver) = mpsc::unbounded_channel();
    (MemorySocket(receiver), MemoryConnector(sender))
}

impl MemoryConnector {
    /// Returns a new connection, or `None` if the listener has been dropped.
    pub(super) fn connect(&self) -> Option<DuplexStream> {
        let (client, server) = duplex(BUFFER_BYTES);
        self.0.send(server).ok().map(|()| client)
    }
}

impl Listener for MemorySocket {
    type Io = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, RemoteOrigin)> {
        // Without a connector, no connection can arrive.
        let Some(stream) = self.0.recv().await else { return std::future::pending().await };
        // The caller is a part of this process, so it is the node's own user.
        let uid = rustix::process::geteuid().as_raw();
        Ok((stream, RemoteOrigin::Local { uid, login: None }))
    }
}
