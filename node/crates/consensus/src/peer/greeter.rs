//! The handshake of two nodes on a secured connection: one frame in each direction, the initiator's
//! first. The wire format is `[length u16][frame]`, with the length in network byte order.

use std::{io, sync::Arc};

use exequatur_ledger::{
    EnvelopeError,
    membership::{
        End, EpochNotice, EpochStart, Greeting, HELLO_BYTES_MAX, Hello, HelloRefusal, Judgement,
        NodeId, PeerStatus, WitnessedProgress,
    },
};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::{
    local_peer_state::{LocalPeerState, NodeKeyError, NodeSigner},
    observations::Observations,
    silence::Silence,
    transport::SecuredConnection,
};

/// Performs the handshake with other nodes.
pub struct Greeter {
    /// This node's knowledge of itself and others.
    pub local_peer_state: Arc<dyn LocalPeerState>,
    /// The key of this node.
    pub key: Arc<dyn NodeSigner>,
    /// The observations of other nodes.
    pub observations: Arc<Observations>,
    /// The silence toward other regions in a drill.
    pub silence: Silence,
}

/// Reasons why the handshake of two nodes failed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum GreetError {
    #[error("the connection closed during the handshake")]
    Io(#[from] io::Error),
    #[error("the other node sent an invalid handshake message: {0}")]
    Frame(EnvelopeError),
    #[error("the other node refuses this node: {}", reason(*.0))]
    RefusedByPeer(HelloRefusal),
    #[error("this node refuses the other node: {}", reason(*.0))]
    Refused(HelloRefusal),
    #[error("the other node belongs to epoch {epoch}, which node {founder} founded")]
    LaterEpoch { epoch: u32, founder: NodeId },
    #[error(transparent)]
    Key(#[from] NodeKeyError),
}

/// Explains a refusal to the operator.
const fn reason(refused: HelloRefusal) -> &'static str {
    match refused {
        HelloRefusal::Certificate => {
            "its certificate is for another node or region; install the certificate that belongs \
             to its data directory"
        }
        HelloRefusal::Cluster => {
            "it belongs to another federation or epoch; a node that `recover --unsafe` has \
             declared lost rejoins with `exequatur recover --new-node`"
        }
        HelloRefusal::Genesis => {
            "it has pinned another genesis: two nodes have founded the same epoch, and only one of \
             them may continue"
        }
        HelloRefusal::Member => "it is not a member, or no longer one",
        HelloRefusal::Proof => "it does not hold the identity key of that member",
        HelloRefusal::Level => "it does not support the feature level in force; upgrade it",
        HelloRefusal::Recipient => "it tried to reach another node; check the addresses",
        HelloRefusal::RolledBack => {
            "it has lost data that it had acknowledged; its data was restored from a backup, or \
             another process uses its id: rejoin as a new node with `exequatur recover --new-node`"
        }
    }
}

impl Greeter {
    /// Returns the silence that connections with a node obey, or `None` for a member of this region.
    pub(crate) fn silence_toward(&self, node: NodeId) -> Option<Silence> {
        let own = self.local_peer_state.greeting(node).region;
        let status = self.local_peer_state.peer_status(node);
        let is_of_region = matches!(status, PeerStatus::Member { region, .. } if region == own);
        (!is_of_region).then(|| self.silence.clone())
    }

    /// Performs the handshake as the node that connected to `node`.
    pub(super) async fn initiate<Io>(
        &self,
        secured: &mut SecuredConnection<Io>,
        node: NodeId,
    ) -> Result<(), GreetError>
    where
        Io: AsyncRead + AsyncWrite + Unpin,
    {
        // The other node makes its greeting only after it has read this one.
        let witnessed = self.observations.progress(secured.certified.node);
        let hello = self.hello(End::Initiator, secured, node)?;
        write(&mut secured.io, &hello.seal()).await?;
        let frame = read(&mut secured.io).await?;
        if let Ok(refused) = HelloRefusal::open(&frame) {
            return Err(GreetError::RefusedByPeer(refused));
        }
        if let Ok(notice) = EpochNotice::open(&frame) {
            let EpochStart { epoch, founder, .. } = notice.start;
            self.observations.noticed(secured.certified, notice);
            return Err(GreetError::LaterEpoch { epoch, founder });
        }
        let theirs = Hello::open(&frame).map_err(GreetError::Frame)?;
        self.judge(&theirs, End::Responder, secured, &hello, witnessed).map_err(GreetError::Refused)
    }

    /// Performs the handshake as the node that accepted the connection.
    ///
    /// `witnessed` is the other node's progress as it was known before the connection was secured.
    /// That node may make its greeting before this end has finished the TLS handshake.
    pub(super) async fn respond<Io>(
        &self,
        secured: &mut SecuredConnection<Io>,
        witnessed: WitnessedProgress,
    ) -> Result<(), GreetError>
    where
        Io: AsyncRead + AsyncWrite + Unpin,
    {
        let frame = read(&mut secured.io).await?;
        let theirs = Hello::open(&frame).map_err(GreetError::Frame)?;
        let hello = self.hello(End::Responder, secured, secured.certified.node)?;
        let judged = self.judge(&theirs, End::Initiator, secured, &hello, witnessed);
        let answer = match judged {
            Ok(()) => hello.seal(),
            Err(refused) => {
                let notice = self.local_peer_state.notice_for(&theirs.greeting);
                // Only a node that is refused for its epoch can use the notice.
                let notice = notice.filter(|_| refused == HelloRefusal::Cluster);
                notice.map_or_else(|| refused.seal(), |notice| notice.seal())
            }
        };
        write(&mut secured.io, &answer).await?;
        judged.map_err(GreetError::Refused)
    }

    fn hello<Io>(
        &self,
        end: End,
        at: &SecuredConnection<Io>,
        to: NodeId,
    ) -> Result<Hello, NodeKeyError> {
        let greeting = self.local_peer_state.greeting(to);
        let signature = self.key.sign(&greeting.signing_bytes(end, &at.channel))?;
        Ok(Hello { greeting, key: self.key.identity(), signature })
    }

    /// INVARIANT: `witnessed` was read before the other node made its greeting. While a greeting is on
    /// its way, its sender acknowledges more entries on other connections. Compared with those, a
    /// healthy node would seem to have lost data.
    fn judge<Io>(
        &self,
        theirs: &Hello,
        end: End,
        at: &SecuredConnection<Io>,
        own: &Hello,
        witnessed: WitnessedProgress,
    ) -> Result<(), HelloRefusal> {
        let node = at.certified.node;
        let judgement = Judgement {
            own: &own.greeting,
            level: self.local_peer_state.level(),
            certified: at.certified,
            peer_status: self.local_peer_state.peer_status(node),
            witnessed,
        };
        let Greeting { starts, flushed, .. } = theirs.greeting;
        let judged = judgement.check(theirs, end, &at.channel);
        if judged.is_ok() {
            self.observations.started(node, starts);
        } else if judged == Err(HelloRefusal::RolledBack) {
            self.observations.lost(node, WitnessedProgress { starts, held: flushed });
        }
        judged
    }
}

async fn write<Io: AsyncWrite + Unpin>(io: &mut Io, frame: &[u8]) -> io::Result<()> {
    let length = u16::try_from(frame.len()).map_err(io::Error::other)?;
    let mut bytes = length.to_be_bytes().to_vec();
    bytes.extend_from_slice(frame);
    io.write_all(&bytes).await?;
    io.flush().await
}

async fn read<Io: AsyncRead + Unpin>(io: &mut Io) -> Result<Vec<u8>, GreetError> {
    let length = usize::from(io.read_u16().await?);
    // The length comes from the peer, and must not decide how much memory is allocated.
    if length > HELLO_BYTES_MAX {
        let error = EnvelopeError::Size { got: length, max: HELLO_BYTES_MAX };
        return Err(GreetError::Frame(error));
    }
    let mut frame = vec![0; length];
    io.read_exact(&mut frame).await?;
    Ok(frame)
}

impl std::fmt::Debug for Greeter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Greeter").field("observations", &self.observations).finish_non_exhaustive()
    }
}
