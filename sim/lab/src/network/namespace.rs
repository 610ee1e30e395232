//! Network namespaces. A program in one reaches only the listeners in the same namespace, but this
//! process can open sockets in all of them.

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

/// A network namespace. The default is that of this process.
#[derive(Clone, Debug, Default)]
pub struct Namespace(Option<Arc<File>>);

/// An address, and the namespace in which it is reached.
#[derive(Clone, Debug)]
pub struct Place {
    /// The same address may have another listener in each namespace.
    pub namespace: Namespace,
    /// An IPv4 address of the loopback interface.
    pub address: SocketAddr,
}

impl Place {
    /// Opens a connection from inside the namespace.
    pub async fn connect(&self) -> io::Result<TcpStream> {
        self.namespace.within(TcpSocket::new_v4)?.connect(self.address).await
    }
}

impl From<SocketAddr> for Place {
    /// Returns the address in the machine's network.
    fn from(address: SocketAddr) -> Self {
        Self { namespace: Namespace::default(), address }
    }
}

impl Namespace {
    /// Creates a namespace with its own loopback interface. The kernel removes it with its last
    /// process and socket. Needs root, but root of a user namespace is enough.
    pub fn create() -> io::Result<Self> {
        let mut maker = Command::new("unshare");
        maker.args(["--net", "sh", "-c", "ip link set lo up && echo up && read -r _"]);
        maker.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut maker = maker.spawn().map_err(|error| {
            let message =
                format!("cannot start `unshare` ({error}): install the package util-linux");
            io::Error::new(error.kind(), message)
        })?;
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
                    "cannot create a network for a region ({}): install the package iproute2, and \
                     run this as root or after `unshare --map-current-user --keep-caps`",
                    why.trim()
                );
                Err(io::Error::new(io::ErrorKind::PermissionDenied, message))
            }
        };
        drop(maker.stdin.take());
        maker.wait()?;
        Ok(Self(Some(Arc::new(made?))))
    }

    /// Returns whether this is a separate namespace, and not that of the machine.
    pub(crate) const fn is_separate(&self) -> bool {
        self.0.is_some()
    }

    /// Listens inside the namespace.
    pub fn listen(&self, address: SocketAddr) -> io::Result<StdListener> {
        let listener = self.within(|| StdListener::bind(address))?;
        listener.set_nonblocking(true)?;
        Ok(listener)
    }

    /// Returns the words before a program that run it inside the namespace.
    pub(crate) fn prefix(&self) -> Vec<String> {
        let Some(space) = &self.0 else { return Vec::new() };
        let process = std::process::id();
        let file = space.as_raw_fd();
        vec!["nsenter".to_owned(), format!("--net=/proc/{process}/fd/{file}")]
    }

    /// Runs `ip`, `tc` or `nft` inside the namespace, and returns its output. The arguments are
    /// separated by spaces.
    pub(super) fn configure(&self, program: &str, arguments: &str) -> io::Result<String> {
        let prefix = self.prefix();
        // Without a namespace, the command would change the firewall of the machine.
        let Some((enter, options)) = prefix.split_first() else {
            return Err(io::Error::other(format!(
                "cannot run `{program}` for a region in the machine's own network: stall its links \
                 instead"
            )));
        };
        let mut command = Command::new(enter);
        let output = command.args(options).arg(program).args(arguments.split(' ')).output()?;
        if !output.status.success() {
            return Err(io::Error::other(format!(
                "`{program} {arguments}` failed: {}\nFaults of the network need the packages \
                 iproute2 and nftables.",
                String::from_utf8_lossy(&output.stderr).trim()
            )));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Creates a socket inside the namespace. The socket stays in that namespace, wherever it is used.
    pub(crate) fn within<T: Send>(
        &self,
        make: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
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
        let [one, other] = [(); 2].map(|()| Namespace::create().unwrap());
        // Outside this network, no process listens on the address.
        let listener = one.listen(free_port().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        Place { namespace: one, address }.connect().await.unwrap();
        for namespace in [other, Namespace::default()] {
            let refused = Place { namespace, address }.connect().await.unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        }
    }

    #[test]
    fn the_network_of_the_machine_is_never_configured() {
        let refused = Namespace::default().configure("ip", "link").unwrap_err().to_string();
        assert!(refused.contains("the machine's own network"), "{refused}");
    }

    #[test]
    fn program_runs_inside_the_namespace() {
        let links = |namespace: &Namespace| {
            let mut command = crate::federation::confined_command(namespace, None, "ip".as_ref());
            let output = command.args(["-o", "link"]).output().unwrap();
            String::from_utf8(output.stdout).unwrap().lines().count()
        };
        assert_eq!(links(&Namespace::create().unwrap()), 1, "its loopback");
    }
}
