//! Connects to a node: returns a connection after TLS and the handshake, or an error with the
//! reason.

use std::{sync::Arc, time::Duration};

use exequatur_ledger::membership::NodeId;

use super::{
    greeter::{GreetError, Greeter},
    limits::PeerLimits,
    transport::{PeerConnectError, PeerConnector},
};

/// Opens connections for calls to other nodes.
#[derive(Debug)]
pub struct Dialer<C> {
    /// Opens the connections.
    pub connector: C,
    /// Performs the handshake.
    pub greeter: Arc<Greeter>,
    /// The time limits.
    pub limits: PeerLimits,
}

/// Reasons why a node cannot be reached.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum DialError {
    #[error(transparent)]
    Connect(#[from] PeerConnectError),
    #[error("the handshake with node {node} failed")]
    Greet { node: NodeId, source: GreetError },
    /// The node tried to connect to itself. A node that counted its own response would vote twice.
    #[error("node {node} is this node")]
    Itself { node: NodeId },
    #[error("node {node} is in another region, and a drill keeps this one silent")]
    Silent { node: NodeId },
    #[error("node {node} did not answer within {limit:?}")]
    Slow { node: NodeId, limit: Duration },
}

impl<C: PeerConnector> Dialer<C> {
    /// Opens a new connection to `node`.
    ///
    /// # Errors
    /// No connection can be established.
    pub async fn dial(&self, node: NodeId) -> Result<C::Io, DialError> {
        if self.greeter.local_peer_state.greeting(node).node == node {
            return Err(DialError::Itself { node });
        }
        let dial = async {
            let mut secured = self.connector.connect(node).await?;
            let greeted = self.greeter.initiate(&mut secured, node).await;
            if let Err(
                refusal @ (GreetError::Refused(_)
                | GreetError::RefusedByPeer(_)
                | GreetError::LaterEpoch { .. }),
            ) = &greeted
            {
                self.greeter.observations.outages.refused(node, &refusal.to_string());
            }
            greeted.map_err(|source| DialError::Greet { node, source })?;
            Ok(secured.io)
        };
        let limit = self.limits.handshake;
        tokio::time::timeout(limit, dial).await.map_err(|_| DialError::Slow { node, limit })?
    }
}
