//! The admin API of a region on `listen.admin`, with certificates for its operators.

use std::{fs, path::Path};

use exequatur_platform::net::loopback::free_port;
use exequatur_policy::operator::Role;
use exequatur_testkit::certificate::Authority;

use super::region::REGION;

/// Returns the SAN URI of an operator.
pub fn operator_uri(name: &str) -> String {
    format!("spiffe://example/operator/{name}")
}

/// Writes `region.toml` of a region with these operators, `operators-ca.pem`, and `NAME.pem` and `NAME.key`
/// of each. Returns `localhost:PORT`.
pub fn write_region(directory: &Path, operators: &[(&str, Role)]) -> String {
    let authority = Authority::new("operators");
    fs::write(directory.join("operators-ca.pem"), &authority.pem).unwrap();
    authority.sign("localhost").write(directory, "listener");
    let port = free_port().unwrap().port();
    let mut file = REGION.replace("[listen]", &format!("[listen]\nadmin = \"127.0.0.1:{port}\""));
    file += "\n[admin]\ntls = { certificate = \"listener.pem\", private_key = \"listener.key\" }\n\
             client_ca = \"operators-ca.pem\"\n\n[roles]\n";
    for (name, role) in operators {
        authority.sign(&operator_uri(name)).write(directory, name);
        file += &format!("\"{}\" = \"{role}\"\n", operator_uri(name));
    }
    fs::write(directory.join("region.toml"), file).unwrap();
    format!("localhost:{port}")
}
