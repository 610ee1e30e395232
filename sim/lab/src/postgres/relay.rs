//! A TCP relay. It is the name of a database that moves to another server or goes away, or the way
//! on which a standby falls behind.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use exequatur_platform::net::loopback::free_port;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy},
    net::{TcpListener, TcpStream},
    runtime::{Builder, Runtime},
    sync::{mpsc, watch},
    task::{JoinSet, spawn_blocking},
    time::{Instant, timeout},
};

/// Shorter delays are slept by a thread, because the timer of tokio is up to 2 ms late.
const EXACT_BELOW: Duration = Duration::from_millis(5);

/// Carries connections to a server. Dropping it ends them, and loses the bytes that are delayed.
#[derive(Debug)]
pub struct Relay {
    address: SocketAddr,
    route: Arc<watch::Sender<Route>>,
    /// `None` while the relay is closed.
    runtime: Option<Runtime>,
}

#[derive(Clone, Copy, Debug)]
struct Route {
    server: SocketAddr,
    delay: Duration,
}

impl Relay {
    /// Listens on a free port, on a thread of its own.
    ///
    /// # Errors
    /// No port is free.
    pub fn start(server: SocketAddr) -> io::Result<Self> {
        let route = Arc::new(watch::Sender::new(Route { server, delay: Duration::ZERO }));
        let mut relay = Self { address: free_port()?, route, runtime: None };
        relay.open()?;
        Ok(relay)
    }

    /// Ends all connections and refuses new ones, as a server that has crashed does. This blocks.
    pub fn close(&mut self) {
        self.runtime = None;
    }

    /// Ends all connections, and listens again.
    ///
    /// # Errors
    /// The port is taken.
    pub fn open(&mut self) -> io::Result<()> {
        self.open_for(usize::MAX)
    }

    /// Does the same as [`Self::open`], and stops listening after this number of connections. These
    /// continue.
    ///
    /// # Errors
    /// The port is taken.
    pub fn open_for(&mut self, count: usize) -> io::Result<()> {
        self.close();
        let listener = std::net::TcpListener::bind(self.address)?;
        listener.set_nonblocking(true)?;
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let listener = {
            let _entered = runtime.enter();
            TcpListener::from_std(listener)?
        };
        let routes = Arc::clone(&self.route);
        runtime.spawn(async move {
            let mut connections = JoinSet::new();
            for _ in 0..count {
                let Ok((client, _)) = listener.accept().await else { break };
                while connections.try_join_next().is_some() {}
                connections.spawn(carry(client, routes.subscribe()));
            }
            drop(listener);
            while connections.join_next().await.is_some() {}
        });
        self.runtime = Some(runtime);
        Ok(())
    }

    /// Returns the address at which the relay listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Leads new connections to another server. Open ones stay, as when a name in the DNS moves.
    pub fn move_to(&self, server: SocketAddr) {
        self.route.send_modify(|route| route.server = server);
    }

    /// Delays the bytes that the server sends, also those that wait already.
    pub fn set_delay(&self, delay: Duration) {
        self.route.send_modify(|route| route.delay = delay);
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        // The relay may be dropped in another runtime, which must not block.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Carries one connection until the client ends it, or has all that the server sent.
async fn carry(mut client: TcpStream, mut route: watch::Receiver<Route>) -> io::Result<()> {
    let address = route.borrow().server;
    let mut server = TcpStream::connect(address).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    let (mut requests, mut to_client) = client.split();
    let (mut answers, mut to_server) = server.split();
    let (delayed, mut due) = mpsc::unbounded_channel();
    let receive = async move {
        let mut buffer = vec![0; 64 * 1_024];
        while let Ok(length @ 1..) = answers.read(&mut buffer).await {
            let bytes = buffer.get(..length).unwrap_or_default().to_vec();
            let _ = delayed.send((Instant::now(), bytes));
        }
    };
    let deliver = async {
        while let Some((received, bytes)) = due.recv().await {
            loop {
                let rest = route.borrow_and_update().delay.saturating_sub(received.elapsed());
                if rest.is_zero() {
                    break;
                }
                if rest < EXACT_BELOW {
                    #[expect(clippy::disallowed_methods, reason = "no timer is as exact")]
                    spawn_blocking(move || std::thread::sleep(rest)).await?;
                } else if let Ok(Err(dropped)) = timeout(rest, route.changed()).await {
                    return Err(io::Error::other(dropped));
                }
            }
            to_client.write_all(&bytes).await?;
        }
        Ok(())
    };
    tokio::select! {
        sent = copy(&mut requests, &mut to_server) => sent.map(drop),
        ((), delivered) = async { tokio::join!(receive, deliver) } => delivered,
    }
}
