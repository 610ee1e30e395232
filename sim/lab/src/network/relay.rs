//! Carries connections from one namespace into another. A relay delays bytes, and keeps their order.

use std::{
    io,
    net::{Ipv4Addr, TcpListener as StdListener},
    time::Duration,
};

use bytes::BytesMut;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket, TcpStream},
    sync::{mpsc, watch},
    task::JoinSet,
    time::Instant,
};

use super::{Place, Quality};

/// Maximum number of pieces in transit in one direction. Each piece has up to `PIECE_BYTES`.
const PIECES_MAX: usize = 4_096;
const PIECE_BYTES: usize = 64 * 1_024;

/// `true` while traffic may pass.
pub(super) type Gate = watch::Receiver<bool>;

/// The latency and quality of a link in one direction.
#[derive(Clone, Copy)]
pub(super) struct LinkDirection {
    pub(super) one_way: Duration,
    pub(super) quality: Option<Quality>,
    /// The address from which the relay connects, or `None` to let the system choose.
    pub(super) source: Option<Ipv4Addr>,
}

impl LinkDirection {
    /// Returns the additional delay of a piece, and of all pieces behind it.
    fn delay(&self, bytes: usize, draws: &mut SmallRng) -> Duration {
        let Some(quality) = self.quality else { return Duration::ZERO };
        let lost = draws.random_ratio(1, quality.lost_one_in);
        let again = if lost { self.one_way * 2 } else { Duration::ZERO };
        again + Duration::from_secs_f64(bytes as f64 / f64::from(quality.bytes_per_second))
    }
}

/// Connects each caller of the listener to a place, until the runtime ends.
pub(super) async fn relay(
    listener: StdListener,
    to: Place,
    way: LinkDirection,
    there: Gate,
    back: Gate,
) {
    let Ok(listener) = TcpListener::from_std(listener) else { return };
    let mut connections = JoinSet::new();
    let mut draws = SmallRng::seed_from_u64(way.quality.map_or(0, |quality| quality.seed));
    while let Ok((near, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        let mut there = there.clone();
        let mut back = back.clone();
        let to = to.clone();
        let [one, other] = [(); 2].map(|()| SmallRng::from_rng(&mut draws));
        connections.spawn(async move {
            // To open a connection takes a message in each direction.
            is_open(&mut there).await;
            is_open(&mut back).await;
            let Ok(far) = connect(&to, way.source).await else { return };
            // Small messages are sent immediately, as between real nodes.
            let _ = near.set_nodelay(true); // A failure only delays them.
            let _ = far.set_nodelay(true);
            let (near_in, near_out) = near.into_split();
            let (far_in, far_out) = far.into_split();
            // The connection ends when one of its directions ends.
            tokio::select! {
                () = hold_back(near_in, far_out, way, one, there) => {}
                () = hold_back(far_in, near_out, way, other, back) => {}
            }
        });
    }
}

async fn connect(to: &Place, source: Option<Ipv4Addr>) -> io::Result<TcpStream> {
    let socket = to.namespace.within(TcpSocket::new_v4)?;
    if let Some(source) = source {
        socket.bind((source, 0).into())?;
    }
    socket.connect(to.address).await
}

async fn is_open(gate: &mut Gate) {
    // An error means that the sender of the gate is gone. The relay then ends too.
    let _ = gate.wait_for(|open| *open).await;
}

async fn hold_back(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    way: LinkDirection,
    mut draws: SmallRng,
    mut gate: Gate,
) {
    let (sender, mut pieces) = mpsc::channel(PIECES_MAX);
    let reading = async {
        let mut last = Instant::now();
        loop {
            let mut piece = BytesMut::with_capacity(PIECE_BYTES);
            match from.read_buf(&mut piece).await {
                Ok(read) if read > 0 => {}
                _ => break,
            }
            last = last.max(Instant::now() + way.one_way) + way.delay(piece.len(), &mut draws);
            if sender.send((last, piece)).await.is_err() {
                break;
            }
        }
        drop(sender);
    };
    let writing = async {
        while let Some((due, piece)) = pieces.recv().await {
            tokio::time::sleep_until(due).await;
            is_open(&mut gate).await;
            if to.write_all(&piece).await.is_err() {
                break;
            }
        }
    };
    tokio::join!(reading, writing);
}
