//! Loopback ports for regions that a demo, benchmark or test starts on the same machine.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    sync::Mutex,
};

use crate::sync::lock;

/// The first port. All ports are below the range from which the system assigns ports.
const FIRST: u16 = 12_000;
const PORTS: u16 = 20_000;

/// The UDP ports by which this process claims TCP ports.
static CLAIMS: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

/// Returns a free loopback port. No other caller gets it until this process ends, so that a region
/// can bind it later, and again after a restart.
///
/// # Errors
/// No port is free. The error is the one of the last attempt.
pub fn free_port() -> io::Result<SocketAddr> {
    // Processes begin at different ports, so that they rarely try the same one.
    let begin = u16::try_from(std::process::id() % u32::from(PORTS)).unwrap_or_default();
    let mut claims = lock(&CLAIMS);
    let mut last = io::Error::from(io::ErrorKind::AddrInUse);
    for step in 0..PORTS {
        match claim(FIRST + (begin + step) % PORTS) {
            Ok((claimed, address)) => {
                claims.push(claimed);
                return Ok(address);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Claims a TCP port by the UDP port of the same number, which regions do not use.
fn claim(port: u16) -> io::Result<(UdpSocket, SocketAddr)> {
    let claimed = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
    let free = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    Ok((claimed, free.local_addr()?))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ports_are_unique_and_outside_the_ephemeral_range() {
        let ports: Vec<u16> = (0..9).map(|_| free_port().unwrap().port()).collect();
        let different: BTreeSet<&u16> = ports.iter().collect();
        assert_eq!(different.len(), ports.len());
        assert!(ports.iter().all(|port| (12_000..32_000).contains(port)), "{ports:?}");
    }

    #[test]
    fn a_port_that_another_process_has_claimed_is_not_given() {
        let next = free_port().unwrap().port() + 1;
        // If this fails, another test has just claimed the port.
        let _claimed = UdpSocket::bind((Ipv4Addr::LOCALHOST, next));
        assert_ne!(free_port().unwrap().port(), next);
    }
}
