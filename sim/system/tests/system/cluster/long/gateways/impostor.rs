//! Servers at the region's address that do not behave like a region.

use std::{
    io::{self, BufRead as _, BufReader, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use super::{CLIENT, Gateway, Recipe, SECRET, start_service};

/// Starts a server. `answer` gets the number of earlier requests on the connection, and returns the
/// status and the headers, or `None` to close the connection.
fn serve(answer: impl Fn(usize) -> Option<&'static str> + Clone + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let answer = answer.clone();
            thread::spawn(move || converse(&stream, answer));
        }
    });
    address
}

fn converse(
    mut stream: &TcpStream,
    answer: impl Fn(usize) -> Option<&'static str>,
) -> io::Result<()> {
    let mut earlier = 0;
    for line in BufReader::new(stream).lines() {
        if line?.is_empty() {
            let Some(head) = answer(earlier) else { break };
            stream.write_all(format!("HTTP/1.1 {head}\r\nContent-Length: 0\r\n\r\n").as_bytes())?;
            earlier += 1;
        }
    }
    Ok(())
}

#[test]
fn no_gateway_takes_a_maintenance_page_for_a_permission() {
    let service = start_service();
    for page in ["200 OK", "204 No Content"] {
        let asked = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&asked);
        let address = serve(move |_| {
            counter.fetch_add(1, Ordering::SeqCst);
            Some(page)
        });
        for name in ["nginx", "caddy", "haproxy"] {
            let recipe = Recipe::without_tls(address, (CLIENT, SECRET), &service);
            let answer = Gateway::start(name, recipe).ask("");
            assert_eq!(answer.status, 503, "{name} after {page}: {answer:?}");
            assert_ne!(asked.swap(0, Ordering::SeqCst), 0, "{name} has not asked");
        }
    }
    assert_eq!(service.visits(), 0);
}

/// A balancer closes its client's connection without an answer if its own to a node has died.
#[test]
fn nginx_asks_again_if_a_kept_connection_closes_without_an_answer() {
    let closed = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&closed);
    let address = serve(move |earlier| {
        counter.fetch_add(earlier, Ordering::SeqCst);
        (earlier == 0).then_some("200 OK\r\nExequatur-Subject: ada")
    });
    let service = start_service();
    let gateway = Gateway::start("nginx", Recipe::without_tls(address, (CLIENT, SECRET), &service));

    assert_eq!(gateway.ask("token").status, 200);
    assert_eq!(gateway.ask("token").status, 200);
    assert_eq!(closed.load(Ordering::SeqCst), 1);
}
