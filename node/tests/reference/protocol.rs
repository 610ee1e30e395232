//! The Rust code beside each interface is what it compiles to. It is committed, so that a build of the product needs
//! no compiler for them.

use std::{fs, path::Path};

/// Interfaces: crate, name of the file, and package.
const INTERFACES: [(&str, &str, &str); 2] =
    [("consensus", "peer", "exequatur.peer.v1"), ("server", "ext_authz", "envoy.service.auth.v3")];

#[test]
fn the_generated_code_is_up_to_date() {
    let generated = tempfile::tempdir().unwrap();
    for (part, name, package) in INTERFACES {
        let proto = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates").join(part).join("proto");
        let descriptors = protox::compile([format!("{name}.proto")], [&proto]).unwrap();
        tonic_prost_build::configure()
            .bytes(".")
            .emit_rerun_if_changed(false)
            .out_dir(generated.path())
            .compile_fds(descriptors)
            .unwrap();
        let expected = fs::read(generated.path().join(format!("{package}.rs"))).unwrap();
        let committed = proto.join(format!("{name}.rs"));
        if fs::read(&committed).unwrap_or_default() != expected {
            fs::write(&committed, expected).unwrap();
            panic!(
                "node/{part}/proto/{name}.rs was out of date and is now written again: commit it"
            );
        }
    }
}
