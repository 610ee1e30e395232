//! The network between regions: its distances and its faults.
//!
//! Each region has a [`Namespace`] with only a loopback interface. A node has one address for all
//! others, and in the namespace of each other region a relay listens at that address:
//!
//! ```text
//!   namespace of region 0           this process           namespace of region 1
//!   node ──► address of node 1 ───► delay, stall ───► source of region 0 ──► node
//!         ▲                                                               ▲
//!         └────────────── the kernel drops packets here ──────────────────┘
//! ```
//!
//! Relays need no `netem`, which some kernels lack. Unlike a bridge, they also reach a region that
//! runs beside its database in the machine's own network, and change nothing there.

mod namespace;
mod packets;
mod relay;

use std::{
    collections::BTreeMap,
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener as StdListener},
    time::Duration,
};

use tokio::{
    runtime::{Builder, Runtime},
    sync::watch,
};

pub use self::namespace::{Namespace, Place};
use self::relay::{LinkDirection, relay};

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
/// The address at which relays for clients listen. The ports of the usual loopback address belong to nodes.
pub(crate) const RELAYS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// The last byte of the first region's [source address](Subnet::source).
const FIRST_SOURCE: u8 = 10;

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

/// How far apart the regions are.
#[derive(Clone, Copy)]
pub(crate) enum Distance {
    /// Relays add no delay.
    Near,
    /// Links have the round trips of real regions. Without a quality, nothing is lost and the
    /// bandwidth is unlimited.
    Far(Option<Quality>),
}

/// The links between up to five regions, which are named by their index. The relays run on their own
/// thread until this value is dropped.
pub struct Network {
    /// Switches that pass or stall the traffic from a region to another one.
    gates: BTreeMap<Route, watch::Sender<bool>>,
    subnets: Vec<Subnet>,
    distance: Distance,
    runtime: Option<Runtime>,
}

/// One region's part of the network.
struct Subnet {
    namespace: Namespace,
    /// The address from which the region's connections arrive in other namespaces. Packet filters
    /// recognise the region by it.
    source: Ipv4Addr,
    /// The addresses at which its nodes listen for other nodes.
    peers: Vec<SocketAddr>,
}

impl Network {
    /// Creates a network with one region in each namespace, and no nodes.
    pub(crate) fn new(namespaces: Vec<Namespace>, distance: Distance) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("distance")
            .enable_all()
            .build()?;
        let gates = routes(namespaces.len()).map(|(route, _)| (route, watch::Sender::new(true)));
        let subnets = namespaces.into_iter().zip(FIRST_SOURCE..).map(|(namespace, last)| Subnet {
            namespace,
            source: Ipv4Addr::new(127, 0, 0, last),
            peers: Vec::new(),
        });
        Ok(Self {
            gates: gates.collect(),
            subnets: subnets.collect(),
            distance,
            runtime: Some(runtime),
        })
    }

    fn subnet(&self, region: usize) -> io::Result<&Subnet> {
        self.subnets.get(region).ok_or_else(|| {
            let count = self.subnets.len();
            io::Error::other(format!(
                "the network has {count} regions, and none with index {region}"
            ))
        })
    }

    /// Starts a relay from each other region to a node of this region. Returns the namespace in which
    /// the node must run.
    pub(crate) fn add_peer(&mut self, region: usize, address: SocketAddr) -> io::Result<Namespace> {
        let peer = Place { namespace: self.subnet(region)?.namespace.clone(), address };
        for from in self.others(region) {
            let near = self.subnet(from)?;
            let gate = |route: Route| self.gates.get(&route).map(watch::Sender::subscribe);
            // Each direction loses other pieces.
            let own = |all: Quality| Quality { seed: all.seed ^ (from * 8 + region) as u64, ..all };
            let quality = match self.distance {
                Distance::Near => None,
                Distance::Far(quality) => quality.map(own),
            };
            let one_way = self.one_way((from, region));
            let way = LinkDirection { one_way, quality, source: Some(near.source) };
            if let (Some(there), Some(back)) = (gate((from, region)), gate((region, from)))
                && let Some(runtime) = &self.runtime
            {
                let listener = near.namespace.listen(address)?;
                runtime.spawn(relay(listener, peer.clone(), way, there, back));
            }
        }
        if let Some(subnet) = self.subnets.get_mut(region) {
            subnet.peers.push(address);
        }
        Ok(peer.namespace)
    }

    fn others(&self, region: usize) -> impl Iterator<Item = usize> {
        (0..self.subnets.len()).filter(move |other| *other != region)
    }

    /// Returns the namespaces other than that of this process.
    fn separate_namespaces(&self) -> impl Iterator<Item = &Namespace> {
        let all = self.subnets.iter().map(|subnet| &subnet.namespace);
        all.filter(|namespace| namespace.is_separate())
    }

    /// Returns half the round trip of a route.
    fn one_way(&self, route: Route) -> Duration {
        let round_trip = match self.distance {
            Distance::Near => None,
            Distance::Far(_) => routes(self.subnets.len()).find(|(of, _)| *of == route),
        };
        Duration::from_millis(round_trip.map_or(0, |(_, time)| time)) / 2
    }

    /// Makes an address in the machine's network reachable from every region, at the same address.
    pub(crate) fn lead_out(&self, address: SocketAddr) -> io::Result<()> {
        for namespace in self.separate_namespaces() {
            self.keep_open(namespace.listen(address)?, address.into(), Duration::ZERO);
        }
        Ok(())
    }

    /// Lets clients in the namespace of one region reach a place in another, with the round trip of
    /// the route. Returns the address for the clients.
    pub fn lead_across(&self, route: Route, from: &Namespace, to: Place) -> io::Result<SocketAddr> {
        let listener = from.listen((RELAYS, 0).into())?;
        let address = listener.local_addr()?;
        self.keep_open(listener, to, self.one_way(route));
        Ok(address)
    }

    /// Starts a relay that is never cut, and loses nothing.
    fn keep_open(&self, listener: StdListener, to: Place, one_way: Duration) {
        let way = LinkDirection { one_way, quality: None, source: None };
        let open = || watch::Sender::new(true).subscribe();
        if let Some(runtime) = &self.runtime {
            runtime.spawn(relay(listener, to, way, open(), open()));
        }
    }

    /// Holds back what one region sends to another, until [`Self::resume`]. Unlike with
    /// [`Self::block_inbound`], the sender's TCP sees no fault, as behind a proxy that hangs.
    pub fn stall(&self, from: usize, to: usize) {
        if let Some(gate) = self.gates.get(&(from, to)) {
            gate.send_replace(false);
        }
    }

    /// Stalls both directions of all links of a region.
    pub fn stall_region(&self, region: usize) {
        for other in self.others(region) {
            self.stall(region, other);
            self.stall(other, region);
        }
    }

    /// Ends all stalls. What was held back arrives at once.
    pub fn resume(&self) {
        for gate in self.gates.values() {
            gate.send_replace(true);
        }
    }
}

impl Drop for Network {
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

#[cfg(test)]
mod tests {
    use exequatur_platform::net::loopback::free_port;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        time::Instant,
    };

    use super::*;

    /// Sends 800,000 bytes to an echo over a link of 70 ms, and returns how long the answer took.
    async fn echoed(quality: Option<Quality>) -> Duration {
        let echo = StdListener::bind(free_port().unwrap()).unwrap();
        let address = echo.local_addr().unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = echo.accept().unwrap();
            io::copy(&mut stream.try_clone().unwrap(), &mut stream).ok();
        });
        let namespace = Namespace::create().unwrap();
        let namespaces = vec![namespace.clone(), Namespace::default()];
        let mut network = Network::new(namespaces, Distance::Far(quality)).unwrap();
        network.add_peer(1, address).unwrap();
        let mut stream = Place { namespace, address }.connect().await.unwrap();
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
