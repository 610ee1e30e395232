//! The files of the regions that tests form a federation of.

use std::net::{Ipv4Addr, SocketAddr};

use exequatur_dev::kit::{Region, RegionFile};
use exequatur_platform::net::loopback::free_port;
use exequatur_policy::client::SecretHash;

use super::process::require;
use crate::services::{ClientTable, EMAIL_RULE, SCOPE, ServiceTable};

pub use exequatur_dev::kit::REGIONS;

/// The client of every region.
pub const CLIENT: &str = "orders-gateway";
/// The secret of [`CLIENT`]: 43 letters and digits, as the command line draws them.
pub const SECRET: &str = "AbcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQ";
/// An issuer URL at which no server listens.
pub const NO_ISSUER: &str = "http://127.0.0.1:1/realms/global";
/// The `aud` of global tokens.
pub const AUDIENCE: &str = "https://exequatur.example";

/// The ports of every node, because each has an address of its own.
pub(crate) const PUBLIC_PORT: u16 = 8443;
const PEER_PORT: u16 = 8445;

thread_local! {
    /// The two middle bytes of the addresses of a test. The process id would not do, because
    /// `cargo test` runs tests as threads. No other thread or process gets the same free port.
    static SUBNET: [u8; 2] = free_port().unwrap().port().to_be_bytes();
}

/// Returns a loopback address that only this node of this test uses. The system never assigns its ports
/// to an outgoing connection, so that no other program gets them while the node is down.
///
/// Only calls on one thread return the same address for the same node.
pub fn loopback_host(node: usize) -> Ipv4Addr {
    let [high, low] = SUBNET.with(|subnet| *subnet);
    Ipv4Addr::new(127, high, low, u8::try_from(node + 1).unwrap())
}

/// Returns the file of a machine at `host`.
pub fn region_file(region: Region, host: Ipv4Addr, provider: &str) -> RegionFile {
    let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    RegionFile {
        public: (host, PUBLIC_PORT).into(),
        operations: any_port,
        peer: Some((host, PEER_PORT).into()),
        audience: AUDIENCE.to_owned(),
        logout_audience: Some(region.name.to_owned()),
        tables: tables(region),
        ..require(RegionFile::new(region, provider))
    }
}

/// Returns a claim rule, a service and [`CLIENT`].
pub fn tables(Region { name, .. }: Region) -> String {
    let id = format!("https://api.{name}.example/orders");
    let service = ServiceTable { id: &id, ..ServiceTable::orders(CLIENT) };
    let client = ClientTable {
        grants: &["token-exchange", "client-credentials"],
        resource: Some(&id),
        scopes: &[SCOPE],
        ..ClientTable::with_secret(CLIENT, &SecretHash::compute([7; 16], SECRET))
    };
    format!("{EMAIL_RULE}{service}{client}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_that_are_threads_of_one_process_get_different_addresses() {
        let own = loopback_host(0);
        assert_ne!(std::thread::spawn(|| loopback_host(0)).join().unwrap(), own);
        assert_eq!(loopback_host(0), own);
    }
}
