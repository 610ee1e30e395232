//! HTTP by hand: what is sent is exactly what the test wrote, and what comes back is kept whole.

use std::{
    fmt,
    io::{Read, Write},
    net::{TcpStream, ToSocketAddrs},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;

use super::wait::PATIENCE;

/// The media type of a form.
pub const FORM: &str = "application/x-www-form-urlencoded";

/// A request, byte for byte.
#[derive(Clone)]
pub struct HttpRequest {
    pub method: String,
    pub target: String,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// An answer.
#[derive(Clone)]
pub struct Answer {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: String,
    /// The body, if it is JSON.
    pub json: Value,
}

impl HttpRequest {
    pub fn new(method: &str, target: &str) -> Self {
        let headers = Vec::new();
        let body = Vec::new();
        Self { method: method.to_owned(), target: target.to_owned(), headers, body }
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Sends it on a connection of its own. `Host`, `Connection` and `Content-Length` are added
    /// unless the test wrote them.
    pub fn send(&self, address: impl ToSocketAddrs) -> Answer {
        self.try_send(address).unwrap()
    }

    pub fn try_send(&self, address: impl ToSocketAddrs) -> std::io::Result<Answer> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        self.send_over(stream)
    }

    /// Sends it over a connection, which it ends.
    pub fn send_over(&self, mut stream: impl Read + Write) -> std::io::Result<Answer> {
        stream.write_all(self.head().as_bytes())?;
        // A node that has seen enough may answer and hang up before it was sent everything.
        let unsent = stream.write_all(&self.body).err();
        let mut answer = Vec::new();
        let unread = stream.read_to_end(&mut answer).err();
        match Answer::read(&answer) {
            Some(answer) => Ok(answer),
            None => Err(unread.or(unsent).unwrap_or_else(|| std::io::Error::other("no answer"))),
        }
    }

    /// Everything before the body.
    pub fn head(&self) -> String {
        let has = |name: &str| self.headers.iter().any(|(n, _)| n.eq_ignore_ascii_case(name));
        let mut head = format!("{} {} HTTP/1.1\r\n", self.method, self.target);
        for (name, value) in &self.headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        if !has("host") {
            head.push_str("Host: localhost\r\n");
        }
        if !has("content-length") {
            head.push_str(&format!("Content-Length: {}\r\n", self.body.len()));
        }
        head + "Connection: close\r\n\r\n"
    }
}

impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?} {}", self.status, self.headers, self.body)
    }
}

impl Answer {
    /// Reads the bytes of an HTTP/1.1 response.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let end = bytes.windows(4).position(|w| w == b"\r\n\r\n")?;
        let head = String::from_utf8_lossy(&bytes[..end]).into_owned();
        let mut lines = head.split("\r\n");
        let status = lines.next()?.split(' ').nth(1)?.parse().ok()?;
        let headers = lines
            .filter_map(|line| line.split_once(": "))
            .map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned()))
            .collect();
        Some(Self::new(status, headers, String::from_utf8_lossy(&bytes[end + 4..]).into_owned()))
    }

    pub fn new(status: u16, headers: Vec<(String, String)>, body: String) -> Self {
        let json = serde_json::from_str(&body).unwrap_or_default();
        Self { status, headers, body, json }
    }

    /// The value of a header; an empty text if it is not there.
    pub fn header(&self, name: &str) -> &str {
        self.headers.iter().find(|(n, _)| n == name).map_or("", |(_, value)| value)
    }

    /// A text member of the body; an empty text if it is not there.
    pub fn member(&self, name: &str) -> &str {
        self.json[name].as_str().unwrap_or_default()
    }

    /// The stable reason of an error.
    pub fn error_id(&self) -> &str {
        self.member("error_id")
    }

    /// The status, and the stable reason of an error.
    pub fn error(&self) -> (u16, String) {
        (self.status, self.error_id().to_owned())
    }

    /// Since when the node knew everything that was revoked.
    pub fn as_of(&self) -> Option<u64> {
        self.header("exequatur-as-of").parse().ok()
    }

    /// Whether the node refuses because it may not know everything that was revoked.
    pub fn is_stale(&self) -> bool {
        self.status == 503 && self.error_id() == "view_stale"
    }

    /// Everything that was sent but the media type, for searching.
    pub fn searchable_text(&self) -> String {
        let headers = self.headers.iter().filter(|(name, _)| name != "content-type");
        let headers = headers.map(|(name, value)| format!("{name}: {value}\n"));
        headers.collect::<String>() + &self.body
    }
}

/// The value of an Authorization header; ids and secrets of tests need no escapes.
pub fn basic(id: &str, secret: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{id}:{secret}")))
}
