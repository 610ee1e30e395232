//! An HTTP server with a thread of its own, so that it answers while its owner blocks.

use std::{
    future::pending,
    io,
    net::{SocketAddr, TcpListener},
    sync::Arc,
    thread::{self, JoinHandle},
};

use axum::Router;
use exequatur_platform::{
    net::{
        limits::Limits,
        serve::Server,
        tls::{Tls, provider},
    },
    telemetry::metrics::Metrics,
};
use rustls::ServerConfig;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use tokio::{runtime::Handle, sync::oneshot};

use super::{CertifiedKey, KitError};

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

/// Returns the TLS of a listener with this certificate, or plain HTTP without one.
pub(super) fn listener_tls(certified: Option<&CertifiedKey>) -> Result<Tls, KitError> {
    let Some(certified) = certified else { return Ok(Tls::Plain) };
    let configure = || -> Result<ServerConfig, Box<dyn std::error::Error>> {
        let chain = CertificateDer::pem_slice_iter(certified.certificate.as_bytes());
        let key = PrivateKeyDer::from_pem_slice(certified.key.as_bytes())?;
        let builder = ServerConfig::builder_with_provider(provider());
        let builder = builder.with_safe_default_protocol_versions()?.with_no_client_auth();
        Ok(builder.with_single_cert(chain.collect::<Result<_, _>>()?, key)?)
    };
    let config = configure().map_err(|error| KitError::ServerCertificate(error.to_string()))?;
    Ok(Tls::Terminate(Arc::new(config)))
}
