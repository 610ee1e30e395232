//! Networks for regions on one machine. A region in its own network can reach only itself, unless
//! this process relays its connections. This process can open sockets in every network.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read as _},
    net::{SocketAddr, TcpListener as StdListener},
    os::fd::{AsFd as _, AsRawFd as _},
    process::{Command, Stdio},
    sync::Arc,
    thread,
};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::net::{TcpSocket, TcpStream};

/// The network of a region: that of the machine, or a separate network namespace.
#[derive(Clone, Debug, Default)]
pub struct Network(Option<Arc<File>>);

/// An address, and the network in which it is reached.
#[derive(Clone, Debug)]
pub struct Place {
    pub network: Network,
    pub address: SocketAddr,
}

impl Place {
    /// Opens a connection from inside the network.
    pub async fn connect(&self) -> io::Result<TcpStream> {
        self.network.within(TcpSocket::new_v4)?.connect(self.address).await
    }
}

impl From<SocketAddr> for Place {
    /// Returns the address in the machine's network.
    fn from(address: SocketAddr) -> Self {
        Self { network: Network::default(), address }
    }
}

impl Network {
    /// Creates a network with its own loopback interface. The kernel removes it with its last
    /// process and socket. Needs root, but root of a user namespace is enough.
    pub fn create() -> io::Result<Self> {
        let mut maker = Command::new("unshare");
        maker.args(["--net", "sh", "-c", "ip link set lo up && echo up && read -r _"]);
        maker.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut maker = maker.spawn()?;
        let mut said = String::new();
        if let Some(output) = maker.stdout.take() {
            BufReader::new(output).read_line(&mut said)?;
        }
        // The open file keeps the namespace after its first process has ended.
        let made = match said.trim() {
            "up" => File::open(format!("/proc/{}/ns/net", maker.id())),
            _ => {
                let mut why = String::new();
                maker.stderr.take().map_or(Ok(0), |mut errors| errors.read_to_string(&mut why))?;
                let message = format!(
                    "cannot create a network for a region ({}): run this as root, or after \
                     `unshare --map-current-user --keep-caps`",
                    why.trim()
                );
                Err(io::Error::new(io::ErrorKind::PermissionDenied, message))
            }
        };
        drop(maker.stdin.take());
        maker.wait()?;
        Ok(Self(Some(Arc::new(made?))))
    }

    /// Returns whether this is a separate network, and not that of the machine.
    pub const fn is_separate(&self) -> bool {
        self.0.is_some()
    }

    /// Listens inside the network.
    pub fn listen(&self, address: SocketAddr) -> io::Result<StdListener> {
        let listener = self.within(|| StdListener::bind(address))?;
        listener.set_nonblocking(true)?;
        Ok(listener)
    }

    /// Returns the words before a program that run it inside the network.
    pub fn prefix(&self) -> Vec<String> {
        let Some(space) = &self.0 else { return Vec::new() };
        let process = std::process::id();
        let file = space.as_raw_fd();
        vec!["nsenter".to_owned(), format!("--net=/proc/{process}/fd/{file}")]
    }

    /// Creates a socket inside the network. The socket stays in that network, wherever it is used.
    fn within<T: Send>(&self, make: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        let Some(space) = &self.0 else { return make() };
        // A separate thread, so that no other thread stays in the network.
        let inside = || {
            move_into_link_name_space(space.as_fd(), Some(LinkNameSpaceType::Network))?;
            make()
        };
        thread::scope(|scope| scope.spawn(inside).join())
            .unwrap_or_else(|_| Err(io::Error::other("a thread of a network has panicked")))
    }
}

#[cfg(test)]
mod tests {
    use exequatur_platform::net::loopback::free_port;

    use super::*;

    #[tokio::test]
    async fn network_namespaces_are_isolated() {
        let [one, other] = [(); 2].map(|()| Network::create().unwrap());
        // Outside this network, no process listens on the address.
        let listener = one.listen(free_port().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        Place { network: one, address }.connect().await.unwrap();
        for network in [other, Network::default()] {
            let refused = Place { network, address }.connect().await.unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        }
    }

    #[test]
    fn program_runs_inside_the_namespace() {
        let links = |network: &Network| {
            let mut command = crate::federation::confined_command(network, None, "ip".as_ref());
            let output = command.args(["-o", "link"]).output().unwrap();
            String::from_utf8(output.stdout).unwrap().lines().count()
        };
        assert_eq!(links(&Network::create().unwrap()), 1, "its loopback");
    }
}
