//! Finds the other nodes that accept a connection. This node does not run, and sends no request.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, ErrorKind, Read as _},
    net::{SocketAddr, TcpStream, ToSocketAddrs as _},
    thread,
    time::Duration,
};

use exequatur_consensus::peer::NodeEntry;
use exequatur_ledger::membership::NodeId;

/// Timeout for a connection to another node. It exceeds any round trip, and allows for one
/// retransmission of a lost packet.
const ANSWERS_WITHIN: Duration = Duration::from_secs(4);
/// A node keeps a silent connection open for longer than this. A load balancer or tunnel without a
/// node behind it closes the connection earlier.
const HANGS_UP_WITHIN: Duration = Duration::from_secs(1);

/// Returns the nodes that accept a connection and keep it open. A node that has not registered
/// an address is not among them.
pub(super) fn reachable_nodes(
    nodes: impl Iterator<Item = NodeId>,
    known: &BTreeMap<NodeId, NodeEntry>,
) -> BTreeSet<NodeId> {
    let addresses = nodes.filter_map(|node| Some((node, known.get(&node)?.address.clone())));
    // Collecting starts all threads before the first is joined, so the timeouts overlap.
    let asked: Vec<_> =
        addresses.map(|(node, address)| (node, thread::spawn(move || answers(&address)))).collect();
    let reached = asked.into_iter().filter_map(|(node, asked)| {
        // If the check itself failed, the node may be running.
        asked.join().unwrap_or(true).then_some(node)
    });
    reached.collect()
}

fn answers(address: &str) -> bool {
    let Ok(addresses) = address.to_socket_addrs() else { return false };
    addresses.into_iter().any(|to| keeps_connection(to).unwrap_or(false))
}

fn keeps_connection(to: SocketAddr) -> io::Result<bool> {
    let mut stream = TcpStream::connect_timeout(&to, ANSWERS_WITHIN)?;
    stream.set_read_timeout(Some(HANGS_UP_WITHIN))?;
    match stream.read(&mut [0]) {
        Ok(read) => Ok(read > 0),
        Err(error) => Ok(matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)),
    }
}
