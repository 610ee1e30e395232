//! Tests of `init`: a region founds a federation that others join, and a node reports an error if its
//! directory or rollback guard has changed.

use std::{fs, path::PathBuf};

use exequatur_lab::{
    harness::{
        cli::{Answer, exequatur, region::Region},
        files::{NO_ISSUER, REGIONS, loopback_host, region_file},
        site::{self, Site},
    },
    laboratory::copy_keys,
};

/// Regions, each with a directory of its own. No node runs.
pub(crate) struct Federation {
    sites: Vec<Site>,
    _place: tempfile::TempDir,
}

impl Federation {
    /// Writes only the region files.
    fn unformed(regions: usize) -> Self {
        let place = tempfile::tempdir().unwrap();
        let sites = REGIONS.into_iter().take(regions).enumerate().map(|(node, region)| {
            let file = region_file(region, loopback_host(node), NO_ISSUER);
            Site::new(&place.path().join(region.name), file)
        });
        Self { sites: sites.collect(), _place: place }
    }

    /// The first region has founded the federation, and has admitted the others.
    pub(crate) fn form(regions: usize) -> Self {
        let mut federation = Self::unformed(regions);
        site::form(&mut federation.sites);
        federation
    }

    pub(crate) fn site(&self, region: usize) -> &Site {
        &self.sites[region]
    }

    pub(crate) fn path(&self, region: usize, name: &str) -> PathBuf {
        self.sites[region].path(name)
    }

    pub(crate) fn file(&self, region: usize, name: &str) -> String {
        self.path(region, name).display().to_string()
    }

    pub(crate) fn run(&self, region: usize, arguments: &[&str]) -> Answer {
        let config = self.file(region, "region.toml");
        exequatur(arguments.iter().copied().chain(["--config", &config]))
    }
}

#[test]
fn invited_regions_share_one_document_and_are_complete() {
    let federation = Federation::form(3);
    let document = federation.site(0).document();
    for region in 0..3 {
        let checked = federation.run(region, &["config", "check", "--output", "json"]).json();
        assert_eq!(checked["errors"].as_array().unwrap().len(), 0, "{checked}");
        assert_eq!(federation.site(region).document(), document);
        let again = federation.run(region, &["init"]).done();
        assert!(again.starts_with("nothing was missing\n"), "{again}");
    }
}

#[test]
fn a_federation_that_has_not_begun_cannot_be_recovered() {
    let federation = Federation::form(1);
    let before = fs::read(federation.path(0, "cluster/genesis")).unwrap();
    let said = federation.run(0, &["recover", "--unsafe"]).failed(1).to_owned();
    assert!(said.contains("this node has no ledger"), "{said}");
    assert_eq!(fs::read(federation.path(0, "cluster/genesis")).unwrap(), before);
    assert!(!federation.path(0, "cluster.before-epoch-1").exists());
}

#[test]
fn init_names_its_keys_and_founds_the_ledger_of_a_single_region() {
    let region = Region::new();
    let first = region.run(&["init"]).done();
    for made in ["identity ES256 ", "audit EdDSA ", "witness EdDSA "] {
        assert!(first.contains(&format!("made {made}")), "{made}: {first}");
    }
    assert!(region.path("cluster/genesis").exists());
}

#[test]
fn a_wiped_directory_is_not_made_again_under_its_rollback_guard() {
    let federation = Federation::form(1);
    fs::remove_dir_all(federation.path(0, "cluster")).unwrap();
    let message = federation.run(0, &["init"]).failed(1).to_owned();
    assert!(message.starts_with("error: wiped: the rollback guard belongs to node "), "{message}");
    assert!(message.contains("rejoin as a new node: run `exequatur recover`"), "{message}");
    assert!(!federation.path(0, "cluster").exists(), "nothing was made in its place");
    fs::remove_file(federation.path(0, "guard/node")).unwrap();
    let made = federation.run(0, &["init", "--output", "json"]).json();
    assert_eq!(made["node"]["made"], true);
}

#[test]
fn init_does_not_replace_a_missing_rollback_guard() {
    let federation = Federation::form(1);
    let guard = federation.path(0, "guard/node");
    fs::remove_file(&guard).unwrap();
    let message = federation.run(0, &["init"]).failed(1).to_owned();
    assert!(message.starts_with("error: the rollback guard of node "), "{message}");
    assert!(!guard.exists());
}

#[test]
fn a_node_does_not_run_with_the_directory_of_another_region() {
    let federation = Federation::form(2);
    fs::remove_dir_all(federation.path(0, "cluster")).unwrap();
    fs::rename(federation.path(1, "cluster"), federation.path(0, "cluster")).unwrap();
    let answer = federation.run(0, &["run", "--log-level", "off"]);
    assert!(
        answer.failed(1).contains("was made for another region or federation"),
        "{}",
        answer.err
    );
}

#[test]
fn key_store_without_the_identity_in_the_document_is_refused() {
    let federation = Federation::form(2);
    let strange = Federation::form(1);
    copy_keys(&strange.site(0).node, &federation.site(0).node).unwrap();
    let message = federation.run(0, &["init"]).failed(1).to_owned();
    assert!(message.starts_with("error: the key store cannot decrypt"), "{message}");
    let message = federation.run(0, &["init", "--renames-every-subject"]).failed(1).to_owned();
    assert!(message.starts_with("error: the federation has the identity p256:"), "{message}");
}

/// A full disk at the first start leaves an empty file.
#[test]
fn an_incomplete_raft_log_is_replaced_only_before_the_first_start() {
    let region = Region::new();
    region.run(&["init"]).done();
    assert!(!region.path("cluster/raft.redb").exists());
    region.file("cluster/raft.redb", "");
    region.serve().terminate();

    region.file("cluster/raft.redb", "");
    let mut node = region.start();
    assert!(!node.ended().success());
    assert!(node.log().contains("is damaged: the file is empty"), "{}", node.log());
}
