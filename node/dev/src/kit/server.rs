//! An HTTP server with a thread of its own, so that it answers while its owner blocks.

use std::{
    future::pending,
    io,
    net::{SocketAddr, TcpListener},
    thread::{self, JoinHandle},
};

use axum::Router;
use exequatur_platform::{
    net::{limits::Limits, serve::Server, tls::Tls},
    telemetry::metrics::Metrics,
};
use tokio::{runtime::Handle, sync::oneshot};

/// A running server. Dropping the value closes the listener and all connections.
pub(crate) struct ServerThread {
    runtime: Handle,
    /// The thread ends when the sender is dropped.
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl ServerThread {
    /// Listens at `address` before it returns. `name` is that of the thread.
    pub(crate) fn start(
        name: &'static str,
        address: SocketAddr,
        tls: Tls,
        service: Router,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listener = {
            let _entered = runtime.enter();
            tokio::net::TcpListener::from_std(listener)?
        };
        let meters = Metrics::new().connections(name);
        let server = Server { service, tls, limits: Limits::public(), meters };
        let (keep_running, stopped) = oneshot::channel();
        let serving = async {
            tokio::select! {
                _ = server.serve(listener, pending()) => {}
                _ = stopped => {}
            }
        };
        let handle = runtime.handle().clone();
        let builder = thread::Builder::new().name(name.to_owned());
        let thread = builder.spawn(move || runtime.block_on(serving))?;
        Ok(Self { runtime: handle, running: Some((keep_running, thread)) })
    }

    /// Runs a task on the server's thread, until the server ends.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }
}

impl Drop for ServerThread {
    fn drop(&mut self) {
        if let Some((keep_running, thread)) = self.running.take() {
            drop(keep_running);
            // A thread that has panicked has closed the connections too.
            thread.join().ok();
        }
    }
}
