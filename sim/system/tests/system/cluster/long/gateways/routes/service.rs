//! A service that answers with what it has got.

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    thread,
};

use serde_json::{Map, Value, json};

/// Starts a service. Its answer has `service`, `request`, `headers` and `body_bytes`. It sets a CORS
/// header of its own if the request has `X-Own-Cors`, and accepts WebSockets, whose first line it
/// returns.
pub(super) fn start(name: &'static str) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || serve(name, &stream));
        }
    });
    address
}

fn serve(name: &str, mut stream: &TcpStream) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let head = read_head(&mut reader)?;
    let fields = head.lines().filter_map(|line| line.split_once(": "));
    let mut headers = Map::new();
    for (name, value) in fields {
        let name = name.to_ascii_lowercase();
        let earlier = headers.get(&name).and_then(Value::as_str);
        let value = earlier.map_or_else(|| value.to_owned(), |first| format!("{first},{value}"));
        headers.insert(name, value.into());
    }
    if headers.get("connection").is_some_and(|options| options == "upgrade") {
        stream
            .write_all(b"HTTP/1.1 101 Yes\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")?;
        let mut line = String::new();
        reader.read_line(&mut line)?;
        return stream.write_all(format!("{name} {line}").as_bytes());
    }
    let length = headers.get("content-length").and_then(|length| length.as_str()?.parse().ok());
    let bytes = io::copy(&mut reader.take(length.unwrap_or(0)), &mut io::sink())?;
    let has_cors = headers.contains_key("x-own-cors");
    let cors = if has_cors { "Access-Control-Allow-Origin: *\r\n" } else { "" };
    let request = head.lines().next();
    let body =
        json!({ "service": name, "request": request, "headers": headers, "body_bytes": bytes });
    let body = body.to_string();
    let head = format!("{cors}Connection: close\r\nContent-Length: {}", body.len());
    stream.write_all(format!("HTTP/1.1 200 OK\r\n{head}\r\n\r\n{body}").as_bytes())
}

/// Reads the lines up to an empty one.
pub(super) fn read_head(reader: &mut BufReader<&TcpStream>) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && reader.read_line(&mut head)? > 0 {}
    Ok(head)
}
