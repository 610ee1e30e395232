//! Emulates the distance between regions on one machine. Every connection from one node to another
//! passes through a relay that delays each byte by half a round trip, and keeps the order.
//!
//! A node has one address for all others. In the network of each other node, a relay listens there.

use std::{
    collections::BTreeMap,
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener as StdListener},
    time::Duration,
};

use bytes::BytesMut;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpListener,
    runtime::{Builder, Runtime},
    sync::{mpsc, watch},
    task::JoinSet,
    time::Instant,
};

use super::network::{Network, Place};

/// A region, and another region that it connects to.
type Route = (usize, usize);

/// Round-trip times between five regions, in milliseconds. A smaller federation uses those between
/// its regions.
const ROUND_TRIPS_MS: [((usize, usize), u64); 10] = [
    ((0, 1), 70),
    ((1, 2), 150),
    ((0, 2), 220),
    ((0, 3), 100),
    ((1, 3), 16),
    ((2, 3), 210),
    ((0, 4), 226),
    ((1, 4), 148),
    ((2, 4), 68),
    ((3, 4), 142),
];
/// Maximum number of pieces in transit in one direction. Each piece has up to `PIECE_BYTES`.
const PIECES_MAX: usize = 4_096;
const PIECE_BYTES: usize = 64 * 1_024;
/// The address at which relays for clients listen. The ports of the usual loopback address belong to nodes.
pub(super) const RELAYS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// Bandwidth and loss of the links between regions.
#[derive(Clone, Copy, Debug)]
pub struct Quality {
    /// One piece in this number is lost. It arrives a round trip later, and so do all pieces behind
    /// it.
    pub lost_one_in: u32,
    /// Bytes per second, for each direction of each connection.
    pub bytes_per_second: u32,
    /// The seed that determines which pieces are lost.
    pub seed: u64,
}

/// The relays. They run on their own thread until this value is dropped.
pub struct Wan {
    /// Switches that allow or block traffic from a node to another one.
    gates: BTreeMap<Route, watch::Sender<bool>>,
    /// The network of each region.
    networks: Vec<Network>,
    quality: Option<Quality>,
    runtime: Option<Runtime>,
}

impl Wan {
    /// Starts a relay from each node to each other node. `peers` are their listeners, each in its
    /// own network. Without a quality, nothing is lost and the bandwidth is unlimited.
    pub fn start(peers: &[Place], quality: Option<Quality>) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("distance")
            .enable_all()
            .build()?;
        let gates = routes(peers.len()).map(|(route, _)| (route, watch::Sender::new(true)));
        let networks = peers.iter().map(|peer| peer.network.clone()).collect();
        let wan = Self { gates: gates.collect(), networks, quality, runtime: Some(runtime) };
        for (region, peer) in peers.iter().enumerate() {
            wan.add_peer(region, peer)?;
        }
        Ok(wan)
    }

    /// Starts a relay from each other region to a node of this region.
    pub fn add_peer(&self, region: usize, peer: &Place) -> io::Result<()> {
        let ways = routes(self.networks.len()).filter(|((_, to), _)| *to == region);
        for ((from, to), round_trip) in ways {
            let gate = |route| self.gates.get(&route).map(watch::Sender::subscribe);
            // Each direction loses other pieces.
            let own = |all: Quality| Quality { seed: all.seed ^ (from * 8 + to) as u64, ..all };
            let one_way = Duration::from_millis(round_trip) / 2;
            let way = LinkDirection { one_way, quality: self.quality.map(own) };
            if let Some(near) = self.networks.get(from)
                && let (Some(there), Some(back)) = (gate((from, to)), gate((to, from)))
                && let Some(runtime) = &self.runtime
            {
                let listener = near.listen(peer.address)?;
                runtime.spawn(relay(listener, peer.clone(), way, there, back));
            }
        }
        Ok(())
    }

    /// Makes an address in the machine's network reachable from another network, at the same
    /// address.
    pub fn lead_out(&self, network: &Network, address: SocketAddr) -> io::Result<()> {
        self.keep_open(network.listen(address)?, address.into(), Duration::ZERO);
        Ok(())
    }

    /// Lets clients in the network of one region reach a place in another, with the round trip of
    /// the route. Returns the address for the clients.
    pub fn lead_across(&self, route: Route, from: &Network, to: Place) -> io::Result<SocketAddr> {
        let link = (route.0.min(route.1), route.0.max(route.1));
        let round_trip = ROUND_TRIPS_MS.into_iter().find(|(of, _)| *of == link);
        let one_way = Duration::from_millis(round_trip.map_or(0, |(_, time)| time)) / 2;
        let listener = from.listen((RELAYS, 0).into())?;
        let address = listener.local_addr()?;
        self.keep_open(listener, to, one_way);
        Ok(address)
    }

    /// Starts a relay that is never cut, and loses nothing.
    fn keep_open(&self, listener: StdListener, to: Place, one_way: Duration) {
        let way = LinkDirection { one_way, quality: None };
        let open = || watch::Sender::new(true).subscribe();
        if let Some(runtime) = &self.runtime {
            runtime.spawn(relay(listener, to, way, open(), open()));
        }
    }

    /// Lets traffic pass from one node to another, or blocks it. Blocked traffic is delayed, not
    /// lost, because lost packets are sent again.
    pub fn set(&self, from: usize, to: usize, open: bool) {
        if let Some(gate) = self.gates.get(&(from, to)) {
            gate.send_replace(open);
        }
    }

    /// Cuts all links between a node and the others, or restores them.
    pub fn isolate(&self, node: usize, cut: bool) {
        for (from, to) in self.gates.keys().filter(|(from, to)| *from == node || *to == node) {
            self.set(*from, *to, !cut);
        }
    }
}

impl Drop for Wan {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Returns both directions of each link between this number of regions, with its round trip in
/// milliseconds.
fn routes(regions: usize) -> impl Iterator<Item = (Route, u64)> {
    let links = ROUND_TRIPS_MS.into_iter().filter(move |((a, b), _)| *a.max(b) < regions);
    links.flat_map(|((a, b), time)| [((a, b), time), ((b, a), time)])
}

/// `true` while traffic may pass.
type Gate = watch::Receiver<bool>;

/// The latency and quality of a link in one direction.
#[derive(Clone, Copy)]
struct LinkDirection {
    one_way: Duration,
    quality: Option<Quality>,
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

async fn relay(listener: StdListener, to: Place, way: LinkDirection, there: Gate, back: Gate) {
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
            let Ok(far) = to.connect().await else { return };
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

#[cfg(test)]
mod tests {
    use exequatur_platform::net::loopback::free_port;

    use super::*;

    /// Sends 800,000 bytes to an echo over a link of 70 ms, and returns how long the answer took.
    async fn echoed(quality: Option<Quality>) -> Duration {
        let echo = StdListener::bind(free_port().unwrap()).unwrap();
        let address = echo.local_addr().unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = echo.accept().unwrap();
            io::copy(&mut stream.try_clone().unwrap(), &mut stream).ok();
        });
        let network = Network::create().unwrap();
        let near = Place { network: network.clone(), address: free_port().unwrap() };
        let _wan = Wan::start(&[near, address.into()], quality).unwrap();
        let mut stream = Place { network, address }.connect().await.unwrap();
        let sent: Vec<u8> = (0..200_000_u32).flat_map(u32::to_be_bytes).collect();
        let started = Instant::now();
        let (mut from, mut to) = stream.split();
        let mut received = vec![0; sent.len()];
        let (written, read) = tokio::join!(to.write_all(&sent), from.read_exact(&mut received));
        written.unwrap();
        read.unwrap();
        assert!(received == sent);
        started.elapsed()
    }

    // There is no maximum, because it depends on the machine.

    #[tokio::test]
    async fn an_answer_takes_a_round_trip_and_arrives_whole() {
        assert!(echoed(None).await >= Duration::from_millis(70));
    }

    #[tokio::test]
    async fn loss_and_low_bandwidth_add_delay() {
        let wide = Quality { lost_one_in: 1, bytes_per_second: u32::MAX, seed: 1 };
        assert!(echoed(Some(wide)).await >= Duration::from_millis(70 * 3));
        let narrow = Quality { lost_one_in: u32::MAX, bytes_per_second: 4_000_000, seed: 1 };
        assert!(echoed(Some(narrow)).await >= Duration::from_millis(70 + 200));
    }
}
