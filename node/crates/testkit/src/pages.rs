//! A web server of the lab: global issuers publish their metadata and keys on it, and traps count
//! who comes.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex},
};

use serde_json::{Value, json};

/// Pages by path, and how often each was asked for.
#[derive(Default)]
struct PageStore {
    down: bool,
    pages: BTreeMap<String, String>,
    /// Paths at which no credentials are accepted.
    closed: BTreeSet<String>,
    asked: BTreeMap<String, usize>,
    /// The last request that had a body: its head and that.
    posted: Option<(String, String)>,
}

/// The server; its thread ends with the test's process.
pub struct Pages {
    pub address: SocketAddr,
    shelf: Arc<Mutex<PageStore>>,
}

impl Pages {
    /// Serves on a free port of loopback.
    pub fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let shelf = Arc::new(Mutex::new(PageStore::default()));
        let served = Arc::clone(&shelf);
        std::thread::Builder::new()
            .name("pages".to_owned())
            .spawn(move || {
                for stream in listener.incoming().flatten() {
                    // A client that closes its connection must not affect other clients.
                    let _ = serve(stream, &served);
                }
            })
            .unwrap();
        Self { address, shelf }
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    pub fn put(&self, path: &str, page: &Value) {
        let mut shelf = self.shelf.lock().unwrap();
        shelf.closed.remove(path);
        shelf.pages.insert(path.to_owned(), page.to_string());
    }

    /// Accepts no credentials at a path, until a page is put there.
    pub fn close(&self, path: &str) {
        self.shelf.lock().unwrap().closed.insert(path.to_owned());
    }

    /// Publishes an issuer below `path`, with a set of these keys.
    pub fn publish(&self, path: &str, keys: &[Value]) {
        let issuer = self.url(path);
        let metadata = json!({"issuer": issuer, "jwks_uri": format!("{issuer}/jwks")});
        self.put(&format!("{path}/.well-known/openid-configuration"), &metadata);
        self.put(&format!("{path}/jwks"), &json!({"keys": keys}));
    }

    /// From now on, connections are closed without a word, or served again.
    pub fn set_down(&self, down: bool) {
        self.shelf.lock().unwrap().down = down;
    }

    /// The last request that had a body: its head and that.
    pub fn posted(&self) -> (String, String) {
        self.shelf.lock().unwrap().posted.clone().unwrap()
    }

    /// How often a path was asked for.
    pub fn asked(&self, path: &str) -> usize {
        self.shelf.lock().unwrap().asked.get(path).copied().unwrap_or_default()
    }

    /// How many requests came at all.
    pub fn visits(&self) -> usize {
        self.shelf.lock().unwrap().asked.values().sum()
    }
}

fn serve(mut stream: TcpStream, shelf: &Mutex<PageStore>) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && reader.read_line(&mut head)? > 0 {}
    let length = head.to_lowercase().split_once("content-length: ").map_or(0, |(_, rest)| {
        rest.split("\r\n").next().and_then(|length| length.parse().ok()).unwrap_or_default()
    });
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    let path = head.split(' ').nth(1).unwrap_or_default().to_owned();
    let (page, is_closed) = {
        let mut shelf = shelf.lock().unwrap();
        if shelf.down {
            return Ok(());
        }
        *shelf.asked.entry(path.clone()).or_default() += 1;
        if length > 0 {
            shelf.posted = Some((head, String::from_utf8_lossy(&body).into_owned()));
        }
        (shelf.pages.get(&path).cloned(), shelf.closed.contains(&path))
    };
    let (status, body) = match page {
        _ if is_closed => ("401 Unauthorized", String::new()),
        Some(page) => ("200 OK", page),
        None => ("404 Not Found", String::new()),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes())?;
    stream.write_all(body.as_bytes())
}
