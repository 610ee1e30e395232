//! A proxy with the stand-in's certificate, through which the balancer reaches the stand-in.
//!
//! It records what arrives, so the count of requests that went abroad depends neither on the balancer
//! nor on the stand-in. It can also claim that the stand-in serves, as a dishonest operator could.

use std::{fs, net::SocketAddr, path::PathBuf};

use exequatur_core::time::UnixTime;
use exequatur_dev::kit::Process;
use exequatur_lab::{LabError, federation::DrillLab, network::Namespace, recipe::nginx_including};
use exequatur_platform::net::loopback::free_port;

use super::{HOME, OTHER, front};

/// The file with a line for each request.
const LOG: &str = "requests.log";
/// The file whose existence makes the proxy lie.
const LIE: &str = "lie";

/// The running proxy. It ends when this value is dropped.
pub(super) struct Tap {
    pub(super) address: SocketAddr,
    directory: PathBuf,
    process: Process,
}

/// A request of the balancer. They are in the order in which their answers were sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// A check that the stand-in has passed.
    Serving,
    /// A check that the stand-in has answered with 503.
    Idle,
    /// A check that the proxy has passed in place of the stand-in.
    Lie,
    /// A check with any other outcome.
    Unanswered,
    /// Anything but a check, with the time of its answer.
    Forwarded(UnixTime),
}

impl Tap {
    pub(super) fn start(lab: &DrillLab, directory: PathBuf) -> Result<Self, LabError> {
        fs::create_dir(&directory)?;
        // The proxy is in the stand-in's region, so this relay adds no delay.
        let node =
            lab.network()?.lead_across((OTHER, OTHER), &Namespace::default(), lab.public(OTHER))?;
        let address = free_port()?;
        let [certificate, key] = ["tls.pem", "tls.key"].map(|name| lab.node(OTHER).path(name));
        let (certificate, key, here) = (certificate.display(), key.display(), directory.display());
        let home = lab.name(HOME);
        // The balancer uses HTTP/2, as with a node. nginx closes idle connections before the node does, so
        // that no request meets a closed one.
        let text = format!(
            "upstream node {{ server {node}; keepalive 32; keepalive_timeout 2s; }}
log_format tap '$msec $status $uri $upstream_status';
server {{
    listen {address} ssl http2;
    ssl_certificate {certificate};
    ssl_certificate_key {key};
    ssl_protocols TLSv1.2 TLSv1.3;
    access_log {here}/{LOG} tap;
    keepalive_requests 1000000;
    proxy_http_version 1.1;
    proxy_set_header Host $http_host;
    proxy_set_header Connection \"\";
    proxy_buffer_size 16k;
    proxy_buffers 4 16k;
    location = /for/{home}/in-service {{
        if (-f {here}/{LIE}) {{ return 204; }}
        proxy_pass https://node;
    }}
    location / {{ proxy_pass https://node; }}
}}
"
        );
        let file = directory.join("tap.conf");
        fs::write(&file, text)?;
        let nginx = nginx_including(&directory, &[file])?;
        let process = front::start(&nginx, &directory.join("nginx.log"), address)?;
        Ok(Self { address, directory, process })
    }

    pub(super) fn check_running(&mut self) -> Result<(), LabError> {
        Ok(self.process.check_running()?)
    }

    /// Begins or ceases to pass every check, whatever the stand-in would answer.
    pub(super) fn set_lying(&self, lies: bool) -> Result<(), LabError> {
        let file = self.directory.join(LIE);
        Ok(if lies { fs::write(file, "") } else { fs::remove_file(file) }?)
    }

    /// Returns what has arrived, without the first `skipped` requests.
    pub(super) fn arrivals(&self, skipped: usize) -> Result<Vec<Arrival>, String> {
        let log = fs::read_to_string(self.directory.join(LOG));
        let log = log.map_err(|error| format!("the log of the stand-in's proxy: {error}"))?;
        // nginx may be writing the last line.
        let lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n')).skip(skipped);
        lines.map(|line| Arrival::parse(line).ok_or(format!("nginx has logged {line:?}"))).collect()
    }
}

impl Arrival {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split_whitespace();
        let (at, status, path, of_node) =
            (words.next()?, words.next()?, words.next()?, words.next()?);
        if !path.ends_with("/in-service") {
            return Some(Self::Forwarded(UnixTime::from_seconds(
                at.split_once('.')?.0.parse().ok()?,
            )));
        }
        Some(match (status, of_node) {
            ("204", "-") => Self::Lie,
            ("204", _) => Self::Serving,
            ("503", _) => Self::Idle,
            _ => Self::Unanswered,
        })
    }
}

/// Returns the number of requests that are no checks.
pub(super) fn count_forwarded(arrivals: &[Arrival]) -> usize {
    arrivals.iter().filter(|arrival| matches!(arrival, Arrival::Forwarded(_))).count()
}

/// Returns the number of requests that were forwarded before an evacuation: before the stand-in passed
/// a check, or before `requested_at`, when the audit logs have the first request for the evacuation.
/// So a stand-in that claims to serve too early hides nothing.
pub(super) fn count_early(arrivals: &[Arrival], requested_at: UnixTime) -> usize {
    let serves_from = arrivals.iter().position(|arrival| *arrival == Arrival::Serving);
    let (before, after) = arrivals.split_at(serves_from.unwrap_or(arrivals.len()));
    let is_early =
        |arrival: &&Arrival| matches!(arrival, Arrival::Forwarded(at) if *at < requested_at);
    count_forwarded(before) + after.iter().filter(is_early).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_early_before_a_passed_check_and_before_the_evacuation() {
        let idle = "10.1 503 /for/eu/in-service 503";
        let lie = "10.2 204 /for/eu/in-service -";
        let serving = "10.3 204 /for/eu/in-service 204";
        let (at_19, at_20) = ("19.9 503 /for/eu/token 503", "20.0 200 /for/eu/jwks 200");
        for (lines, expected) in [
            ([idle, serving, at_20], 0),
            ([idle, at_20, serving], 1),
            ([lie, at_20, at_20], 2),
            ([serving, at_19, at_20], 1),
        ] {
            let arrivals = lines.map(|line| Arrival::parse(line).unwrap());
            assert_eq!(count_early(&arrivals, UnixTime::from_seconds(20)), expected, "{lines:?}");
        }
    }
}
