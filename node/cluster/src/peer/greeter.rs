//! The handshake of two nodes on a secured connection: one frame in each direction, the initiator's
//! first. The wire format is `[length u16][frame]`, with the length in network byte order.

use std::{io, sync::Arc};

use exequatur_ledger::{
    EnvelopeError,
    membership::{
        End, EpochNotice, EpochStart, Greeting, HELLO_BYTES_MAX, Hello, HelloRefused, Judgement,
        NodeId, Witnessed,
    },
};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::{
    local_peer_state::{LocalPeerState, NodeKeyError, NodeSigner},
    observations::Observations,
    transport::Secured,
};

/// Performs the handshake with other nodes.
pub struct Greeter {
    /// This node's knowledge of itself and others.
    pub local_peer_state: Arc<dyn LocalPeerState>,
    /// The key of this node.
    pub key: Arc<dyn NodeSigner>,
    /// The observations of other nodes.
    pub observations: Arc<Observations>,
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
    RefusedByPeer(HelloRefused),
    #[error("this node refuses the other node: {}", reason(*.0))]
    Refused(HelloRefused),
    #[error("the other node belongs to epoch {epoch}, which node {founder} founded")]
    LaterEpoch { epoch: u32, founder: NodeId },
    #[error(transparent)]
    Key(#[from] NodeKeyError),
}

/// Explains a refusal to the operator.
const fn reason(refused: HelloRefused) -> &'static str {
    match refused {
        HelloRefused::Certificate => {
            "its certificate is for another node or region; install the certificate that belongs \
             to its data directory"
        }
        HelloRefused::Cluster => "it belongs to another federation or epoch",
        HelloRefused::Genesis => {
            "it has pinned another genesis: two nodes have founded the same epoch, and only one of \
             them may continue"
        }
        HelloRefused::Policy => "its `federation.toml` differs",
        HelloRefused::Member => "it is not a member, or no longer one",
        HelloRefused::Proof => "it does not hold the identity key of that member",
        HelloRefused::Level => "it does not support the feature level in force; upgrade it",
        HelloRefused::Recipient => "it tried to reach another node; check the addresses",
        HelloRefused::RolledBack => {
            "it has lost data that it had acknowledged; its data was restored from a backup, or \
             another process uses its id: rejoin as a new node"
        }
    }
}

impl Greeter {
    /// Performs the handshake as the node that connected to `node`.
    pub(super) async fn initiate<Io>(
        &self,
        secured: &mut Secured<Io>,
        node: NodeId,
    ) -> Result<(), GreetError>
    where
        Io: AsyncRead + AsyncWrite + Unpin,
    {
        let hello = self.hello(End::Initiator, secured, node)?;
        write(&mut secured.io, &hello.seal()).await?;
        let frame = read(&mut secured.io).await?;
        if let Ok(refused) = HelloRefused::open(&frame) {
            return Err(GreetError::RefusedByPeer(refused));
        }
        if let Ok(notice) = EpochNotice::open(&frame) {
            let EpochStart { epoch, founder, .. } = notice.start;
            self.observations.noticed(notice);
            return Err(GreetError::LaterEpoch { epoch, founder });
        }
        let theirs = Hello::open(&frame).map_err(GreetError::Frame)?;
        self.judge(&theirs, End::Responder, secured, &hello).map_err(GreetError::Refused)
    }

    /// Performs the handshake as the node that accepted the connection.
    pub(super) async fn respond<Io>(&self, secured: &mut Secured<Io>) -> Result<(), GreetError>
    where
        Io: AsyncRead + AsyncWrite + Unpin,
    {
        let frame = read(&mut secured.io).await?;
        let theirs = Hello::open(&frame).map_err(GreetError::Frame)?;
        let hello = self.hello(End::Responder, secured, secured.certified.node)?;
        let judged = self.judge(&theirs, End::Initiator, secured, &hello);
        let answer = match judged {
            Ok(()) => hello.seal(),
            Err(refused) => {
                let notice = self.local_peer_state.notice_for(&theirs.greeting);
                let notice = notice.filter(|_| refused == HelloRefused::Cluster);
                notice.map_or_else(|| refused.seal(), |notice| notice.seal())
            }
        };
        write(&mut secured.io, &answer).await?;
        judged.map_err(GreetError::Refused)
    }

    fn hello<Io>(&self, end: End, at: &Secured<Io>, to: NodeId) -> Result<Hello, NodeKeyError> {
        let greeting = self.local_peer_state.greeting(to);
        let signature = self.key.sign(&greeting.signing_bytes(end, &at.channel))?;
        Ok(Hello { greeting, key: self.key.identity(), signature })
    }

    fn judge<Io>(
        &self,
        theirs: &Hello,
        end: End,
        at: &Secured<Io>,
        own: &Hello,
    ) -> Result<(), HelloRefused> {
        let node = at.certified.node;
        let judgement = Judgement {
            own: &own.greeting,
            level: self.local_peer_state.level(),
            certified: at.certified,
            peer_status: self.local_peer_state.peer_status(node),
            witnessed: self.observations.progress(node),
        };
        let Greeting { starts, flushed, .. } = theirs.greeting;
        let judged = judgement.check(theirs, end, &at.channel);
        if judged.is_ok() {
            self.observations.started(node, starts);
        } else if judged == Err(HelloRefused::RolledBack) {
            self.observations.lost(node, Witnessed { starts, held: flushed });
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
