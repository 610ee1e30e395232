//! A follower of revocations, by hand: it reads only when the test says so.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{Shutdown, TcpStream, ToSocketAddrs},
};

use super::{http::HttpRequest, wait::PATIENCE};

pub struct Follower {
    stream: TcpStream,
    text: String,
}

impl Follower {
    /// Opens a feed and waits for its head.
    pub fn open(address: impl ToSocketAddrs, request: &HttpRequest) -> Self {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.write_all(&[request.head().as_bytes(), &request.body].concat()).unwrap();
        let mut follower = Self { stream, text: String::new() };
        let head = follower.until("\r\n\r\n");
        assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
        follower
    }

    /// Reads until something is found in everything that came so far.
    pub fn find<T>(&mut self, find: impl Fn(&str) -> Option<T>) -> T {
        loop {
            if let Some(found) = find(&self.text) {
                return found;
            }
            assert!(self.read() > 0, "the feed ended too early: {}", self.text);
        }
    }

    /// Reads until some text has come; gives everything that came so far.
    pub fn until(&mut self, pattern: &str) -> &str {
        self.find(|text| text.contains(pattern).then_some(()));
        &self.text
    }

    /// Reads to the end of the feed.
    pub fn end(mut self) -> String {
        while self.read() > 0 {}
        self.text
    }

    /// Id of the last event that came.
    pub fn last_id(&self) -> String {
        let mut ids = self.text.lines().filter_map(|line| line.strip_prefix("id: "));
        ids.next_back().unwrap().to_owned()
    }

    /// Hangs up.
    pub fn close(self) {
        self.stream.shutdown(Shutdown::Both).unwrap();
    }

    fn read(&mut self) -> usize {
        let mut buffer = [0; 4_096];
        let read = loop {
            match self.stream.read(&mut buffer) {
                // The process was stopped for a moment.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => break read.unwrap(),
            }
        };
        self.text.push_str(&String::from_utf8_lossy(&buffer[..read]));
        read
    }
}
