//! What the clients of key services share: the HTTP client, and the thread that runs its requests.

use std::{io, path::Path, sync::mpsc};

use exequatur_platform::net::{
    roots::{RootsError, TrustRoots},
    tls::hybrid_first_provider,
};
use reqwest::{ClientBuilder, redirect};
use tokio::{runtime::Handle, sync::oneshot};

/// The maximum length of a server's message in an error, in characters.
const MESSAGE_CHARS_MAX: usize = 300;

/// Returns a builder for a client that trusts only the CAs in `ca_file`, or else those of the system.
/// Requests carry credentials, so the client uses no proxy and follows no redirect. Answers carry the
/// key to the region's permanent secrets, so the client prefers the hybrid key exchange.
pub(crate) fn client_builder(ca_file: Option<&Path>) -> Result<ClientBuilder, RootsError> {
    let roots = match ca_file {
        Some(file) => TrustRoots::none().with_ca_file(file)?,
        None => TrustRoots::system(),
    };
    Ok(reqwest::Client::builder()
        .tls_backend_preconfigured(roots.client_config_with(hybrid_first_provider())?)
        .no_proxy()
        .redirect(redirect::Policy::none()))
}

/// Returns a server's message as one short line of ASCII.
pub(crate) fn one_line(text: &str) -> String {
    let words = text.split(|c: char| !c.is_ascii_graphic()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(" ").chars().take(MESSAGE_CHARS_MAX).collect()
}

/// A runtime on a thread of its own. The methods of a key store block, and may be called inside another
/// runtime, where `block_on` would panic.
pub(crate) struct RequestThread {
    pub(crate) runtime: Handle,
    /// Ends the thread when it is dropped.
    _running: oneshot::Sender<()>,
}

impl RequestThread {
    pub(crate) fn start(name: &str) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (running, dropped) = oneshot::channel();
        std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || runtime.block_on(dropped))?;
        Ok(Self { runtime: handle, _running: running })
    }

    /// Blocks until `work` is done. Returns `None` if its task has ended without a result.
    pub(crate) fn wait<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (done, outcome) = mpsc::sync_channel(1);
        self.runtime.spawn(async move { done.send(work.await).is_ok() });
        outcome.recv().ok()
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Read as _, net::TcpListener};

    use super::*;

    #[test]
    fn the_first_message_has_a_hybrid_key_share() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let client = client_builder(None).unwrap().build().unwrap();
        let thread = RequestThread::start("test").unwrap();
        thread.runtime.spawn(async move { client.get(url).send().await.is_ok() });
        let (mut stream, _) = listener.accept().unwrap();
        let mut header = [0_u8; 5];
        stream.read_exact(&mut header).unwrap();
        let [.., high, low] = header;
        let mut hello = vec![0_u8; usize::from(u16::from_be_bytes([high, low]))];
        stream.read_exact(&mut hello).unwrap();
        // The group X25519MLKEM768, and the length of its share: 1,216 bytes.
        assert!(hello.windows(4).any(|bytes| bytes == [0x11, 0xec, 0x04, 0xc0]));
    }
}
