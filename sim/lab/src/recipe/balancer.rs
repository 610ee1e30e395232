//! The load balancer of a region's machines, from `node/docs/first-production-region.md`.

use std::{fs, net::SocketAddr, path::Path, process::Command};

use exequatur_dev::kit::{KitError, write_private};

use super::{block_in, read_page, replaced};

/// The host of the issuer on the page.
pub const BALANCED_HOST: &str = "eu-central.id.example";
/// The addresses of the machines on the page.
pub const BALANCED_MACHINES: [&str; 3] = ["10.0.0.11:8443", "10.0.0.12:8443", "10.0.0.13:8443"];

/// Writes the configuration of HAProxy, and returns the command that runs it in the foreground.
///
/// The directory must have the certificate of the issuer's host in `tls.pem` and `tls.key`, and the
/// authority of the machines' certificates in `ca.pem`. `machines` are the replacements for
/// [`BALANCED_MACHINES`], and for whatever else differs from the page.
///
/// # Errors
/// A file cannot be used, or the page lacks a text that is replaced.
pub fn balancer(
    directory: &Path,
    listen: SocketAddr,
    machines: &[(&str, String)],
) -> Result<Command, KitError> {
    let read = |name: &str| {
        let path = directory.join(name);
        fs::read_to_string(&path).map_err(KitError::at(&path))
    };
    let pair = directory.join("pair.pem");
    write_private(&pair, &[read("tls.pem")?, read("tls.key")?].concat())?;
    let own = [
        // Only root can change to another user.
        ("global\n    user haproxy\n", String::new()),
        ("bind :443", format!("bind {listen}")),
        ("/etc/haproxy/eu-central.pem", pair.display().to_string()),
        ("/etc/haproxy/servers-ca.pem", directory.join("ca.pem").display().to_string()),
    ];
    let text = replaced(block_in(&read_page("first-production-region.md")?, "haproxy")?, &own)?;
    let file = directory.join("haproxy.cfg");
    write_private(&file, &replaced(&text, machines)?)?;
    let mut command = crate::installed::command("haproxy");
    command.arg("-db").arg("-f").arg(file);
    Ok(command)
}
