//! Faults in which the kernel drops or queues packets, so that the TCP of the nodes sees them.
//!
//! Each namespace has the nftables table `faults`. Its chain `toN` drops packets on their way to
//! region N, and counts them. No rule exists before the first fault, so a benchmark pays for none.

use std::io;

use super::{Network, Subnet};

/// The packets of a loopback interface have up to 64 KiB. That is more than a slow link may send at
/// once, and so few packets that a small share of them is often none.
const ETHERNET_PACKETS: &str = "link set lo mtu 1500 gso_max_segs 1";
/// The traffic class of a slow link.
const SLOW_CLASS: &str = "1:1";

/// These faults need `nft`, `ip` and `tc`. They fail for a region in the machine's own network.
impl Network {
    /// Drops every packet from `other` to `region`. Packets in the opposite direction still arrive,
    /// but are not acknowledged.
    pub fn block_inbound(&self, region: usize, other: usize) -> io::Result<()> {
        let receiver = self.subnet(region)?;
        let sender = self.subnet(other)?;
        let chain = Chain::towards(region);
        sender.add_rules(&chain, &receiver.inbound_packets(), "counter drop")?;
        // The relay would otherwise acknowledge what `region` sends, in the name of `other`.
        receiver.add_rules(&chain, &sender.outbound_packets(), "counter drop")
    }

    /// Drops every packet between two regions.
    pub fn cut(&self, one: usize, other: usize) -> io::Result<()> {
        self.block_inbound(one, other)?;
        self.block_inbound(other, one)
    }

    /// Drops every packet between a region and all others.
    pub fn isolate(&self, region: usize) -> io::Result<()> {
        self.others(region).try_for_each(|other| self.cut(region, other))
    }

    /// Drops every packet from the other regions to this one.
    pub fn clog(&self, region: usize) -> io::Result<()> {
        self.others(region).try_for_each(|other| self.block_inbound(region, other))
    }

    /// Lets all packets to a region arrive again.
    pub fn unclog(&self, region: usize) -> io::Result<()> {
        let chain = Chain::towards(region);
        let script = format!("{}; flush chain ip faults {}", chain.declaration(), chain.name);
        for namespace in self.separate_namespaces() {
            namespace.configure("nft", &script)?;
        }
        Ok(())
    }

    /// Drops this share of the packets to a region, at random.
    pub fn lose(&self, region: usize, percent: u32) -> io::Result<()> {
        let packets = self.subnet(region)?.inbound_packets();
        let action = format!("numgen random mod 100 < {percent} counter drop");
        for other in self.others(region) {
            let sender = self.subnet(other)?;
            sender.namespace.configure("ip", ETHERNET_PACKETS)?;
            sender.add_rules(&Chain::towards(region), &packets, &action)?;
        }
        Ok(())
    }

    /// Limits what a region sends to all others together. `rate` has the form of `tc`, such as `1mbit`.
    pub fn narrow(&self, region: usize, rate: &str) -> io::Result<()> {
        let sender = self.subnet(region)?;
        sender.namespace.configure("ip", ETHERNET_PACKETS)?;
        let tc = |arguments: &str| sender.namespace.configure("tc", arguments);
        // The interface also carries what the region receives, and its clients' requests. `htb` only
        // sorts: packets without a class pass it at full speed.
        if !tc("qdisc show dev lo")?.contains("htb") {
            tc("qdisc add dev lo root handle 1: htb")?;
            tc(&format!(
                "class add dev lo parent 1: classid {SLOW_CLASS} htb rate 10gbit quantum 1500"
            ))?;
        }
        tc(&format!(
            "qdisc replace dev lo parent {SLOW_CLASS} tbf rate {rate} burst 16kb latency 50ms"
        ))?;
        let chain = Chain { name: "slow".to_owned(), hook: "output" };
        let action = format!("meta priority set \"{SLOW_CLASS}\"");
        for other in self.others(region) {
            sender.add_rules(&chain, &self.subnet(other)?.inbound_packets(), &action)?;
        }
        Ok(())
    }

    /// Returns how many packets to a region the present faults have dropped. Zero means that they had
    /// no effect.
    pub fn dropped_packets(&self, region: usize) -> io::Result<u64> {
        let heading = format!("{} ", Chain::towards(region).name);
        let mut dropped = 0;
        for namespace in self.separate_namespaces() {
            let rules = namespace.configure("nft", "list ruleset")?;
            let chains = rules.split("chain ").filter(|chain| chain.starts_with(&heading));
            for counter in chains.flat_map(|chain| chain.split("packets ").skip(1)) {
                let count = counter.split(' ').next().unwrap_or_default();
                dropped += count.parse::<u64>().map_err(io::Error::other)?;
            }
        }
        Ok(dropped)
    }

    /// Removes every fault, also stalls. The distance between the regions stays.
    pub fn heal(&self) -> io::Result<()> {
        self.resume();
        for namespace in self.separate_namespaces() {
            // Without its rule, no packet gets the class of a slow link.
            namespace.configure("nft", "flush ruleset")?;
        }
        Ok(())
    }
}

/// A chain of the table `faults`.
struct Chain {
    name: String,
    hook: &'static str,
}

impl Chain {
    /// Returns the chain for packets to a region. It drops them on input, because the kernel tells
    /// the sender of a packet that is dropped on output.
    fn towards(region: usize) -> Self {
        Self { name: format!("to{region}"), hook: "input" }
    }

    /// Returns the commands that create the chain unless it exists.
    fn declaration(&self) -> String {
        let Self { name, hook } = self;
        format!(
            "add table ip faults; add chain ip faults {name} {{ type filter hook {hook} priority 0; }}"
        )
    }
}

impl Subnet {
    /// Returns expressions that match the packets to this region, in the namespace of another one.
    fn inbound_packets(&self) -> Vec<String> {
        self.packets("daddr", "dport")
    }

    /// Returns expressions that match the packets from this region, in the namespace of another one.
    fn outbound_packets(&self) -> Vec<String> {
        self.packets("saddr", "sport")
    }

    /// Matches the connections that the region has accepted, and those that it has opened.
    fn packets(&self, address: &str, port: &str) -> Vec<String> {
        let peers = self.peers.iter();
        let accepted =
            peers.map(|peer| format!("ip {address} {} tcp {port} {}", peer.ip(), peer.port()));
        accepted.chain([format!("ip {address} {}", self.source)]).collect()
    }

    fn add_rules(&self, chain: &Chain, packets: &[String], action: &str) -> io::Result<()> {
        let mut commands = vec![chain.declaration()];
        for expression in packets {
            commands.push(format!("add rule ip faults {} {expression} {action}", chain.name));
        }
        self.namespace.configure("nft", &commands.join("; ")).map(drop)
    }
}

#[cfg(test)]
mod long {
    use std::{
        io::{ErrorKind, Read as _, Write as _},
        net::{SocketAddr, TcpStream},
        time::{Duration, Instant},
    };

    use exequatur_testkit::wait::{PATIENCE, retry, wait_until};

    use crate::network::{Distance, Namespace, Network};

    /// Returns a network of two regions, and the ends of a connection from the first to the second.
    fn connected() -> (Network, [TcpStream; 2]) {
        let namespaces = [(); 2].map(|()| Namespace::create().unwrap());
        let mut network = Network::new(namespaces.to_vec(), Distance::Near).unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], 8445));
        let listener = network.add_peer(1, address).unwrap().listen(address).unwrap();
        let opened = namespaces[0].within(|| TcpStream::connect(address)).unwrap();
        let (accepted, _) = retry("a connection", || listener.accept());
        for end in [&opened, &accepted] {
            end.set_read_timeout(Some(PATIENCE)).unwrap();
        }
        (network, [opened, accepted])
    }

    #[test]
    fn one_direction_is_dropped_whichever_region_has_connected() {
        for (deaf, other) in [(0, 1), (1, 0)] {
            let (network, mut ends) = connected();
            network.block_inbound(deaf, other).unwrap();
            ends[other].write_all(b"a").unwrap();
            wait_until("a dropped packet", || network.dropped_packets(deaf).unwrap() > 0);
            ends[deaf].write_all(b"b").unwrap();
            ends[other].read_exact(&mut [0]).unwrap();
            assert_eq!(network.dropped_packets(other).unwrap(), 0);
            ends[deaf].set_nonblocking(true).unwrap();
            assert_eq!(ends[deaf].peek(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);

            network.heal().unwrap();
            retry("the byte that is sent again", || ends[deaf].read_exact(&mut [0]));
        }
    }

    #[test]
    fn a_narrow_link_delays_what_exceeds_its_burst() {
        let (network, [mut sender, mut receiver]) = connected();
        network.narrow(0, "1mbit").unwrap();
        let mut bytes = vec![0; 48_000];
        let started = Instant::now();
        sender.write_all(&bytes).unwrap();
        receiver.read_exact(&mut bytes).unwrap();
        // There is no maximum, because it depends on the machine.
        assert!(started.elapsed() >= Duration::from_millis(200));
    }
}
