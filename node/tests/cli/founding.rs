//! Tests of `init` and `cluster`: three regions found a federation by the documented steps, and a
//! node reports an error if its directory or anchor has changed.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;

use crate::harness::{
    certificate::Authority,
    files::{FederationPolicy, NO_ISSUER, REGIONS, federation_file},
    site::Site,
};
use crate::{
    Answer, exequatur,
    region::{FEDERATION, REGION, Region},
};

/// Three regions, each with a directory of its own and a copy of federation.toml.
pub(crate) struct Federation {
    place: tempfile::TempDir,
    name: String,
    sites: Vec<Site>,
}

impl Federation {
    /// Every region's files are there, and nothing is made.
    pub(crate) fn new(name: &str) -> Self {
        let place = tempfile::tempdir().unwrap();
        let sites = REGIONS.iter().zip(18_445..).map(|(region, port)| {
            let address = format!("127.0.0.1:{port}");
            Site::new(place.path().join(region.name), region, address, true, NO_ISSUER)
        });
        let federation = Self { sites: sites.collect(), place, name: name.to_owned() };
        federation.distribute();
        federation
    }

    /// `init` has run in every region, and every copy of federation.toml has what it printed.
    pub(crate) fn initialised(name: &str) -> Self {
        let mut federation = Self::new(name);
        federation.sites.iter_mut().for_each(Site::init);
        federation.distribute();
        federation
    }

    /// Gives every region the same federation.toml.
    fn distribute(&self) {
        let policy =
            FederationPolicy { federation: self.name.clone(), ..FederationPolicy::default() };
        let text = federation_file(&policy, &self.sites);
        let authorities = REGIONS.each_ref().map(|region| Authority::new(region.name));
        for site in &self.sites {
            site.write_authorities(&authorities);
            site.write_federation(&text);
        }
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

    /// Founds the federation at the first region.
    pub(crate) fn bootstrap(&self) -> Answer {
        let tickets: Vec<String> = (0..3).map(|r| self.file(r, "cluster/node.ticket")).collect();
        let mut arguments = vec!["cluster", "bootstrap"];
        for ticket in &tickets {
            arguments.extend(["--ticket", ticket]);
        }
        self.run(0, &arguments)
    }

    /// A text without the place of the test.
    pub(crate) fn without_directory(&self, text: &str) -> String {
        text.replace(&self.place.path().display().to_string(), "DIR")
    }
}

/// What federation.toml lacks, ready to be put in.
fn lacking(made: &Value) -> String {
    made["node"]["federation_lacks"].as_str().unwrap().to_owned()
}

#[test]
fn three_regions_found_a_federation_by_the_documented_steps() {
    let federation = Federation::initialised("test");
    for region in 0..3 {
        let checked = federation.run(region, &["config", "check", "--output", "json"]).json();
        assert_eq!(checked["errors"].as_array().unwrap().len(), 0, "{checked}");
    }
    let founded = federation.bootstrap().done();
    assert!(founded.starts_with("founded cluster "), "{founded}");
    assert!(founded.contains(" with 3 voters\ngenesis "), "{founded}");
    assert!(founded.contains("eu-central/cluster/genesis to every other founder"), "{founded}");
    let genesis = federation.file(0, "cluster/genesis");
    let mut digests = Vec::new();
    for region in 1..3 {
        let arguments = ["cluster", "join", "--genesis", &genesis, "--output", "json"];
        let joined = federation.run(region, &arguments).json();
        digests.push(joined["genesis_sha256"].as_str().unwrap().to_owned());
        assert!(!federation.path(region, "cluster/initialises").exists(), "one node initialises");
    }
    assert!(founded.contains(&digests[0]) && digests[0] == digests[1], "{founded}{digests:?}");
    assert!(federation.path(0, "cluster/initialises").exists());
    let bytes = fs::read(federation.path(0, "cluster/genesis")).unwrap();
    assert_eq!(fs::read(federation.path(2, "cluster/genesis")).unwrap(), bytes);
}

#[test]
fn a_federation_that_has_not_begun_cannot_be_recovered() {
    let federation = Federation::initialised("test");
    let recover = ["cluster", "recover", "--unsafe"];
    let said = federation.run(0, &recover).failed(1).to_owned();
    assert!(said.contains("pinned no federation yet"), "{said}");
    federation.bootstrap().done();
    let before = fs::read(federation.path(0, "cluster/genesis")).unwrap();
    let said = federation.run(0, &recover).failed(1).to_owned();
    assert!(said.contains("this node has no ledger"), "{said}");
    assert_eq!(fs::read(federation.path(0, "cluster/genesis")).unwrap(), before);
    assert!(!federation.path(0, "cluster.before-epoch-1").exists());
}

#[test]
fn init_prints_what_federation_toml_lacks_and_nothing_once_it_has_it() {
    let federation = Federation::new("test");
    let first = federation.run(0, &["init"]).done();
    let lines: Vec<&str> = first.lines().skip_while(|l| !l.starts_with("put this")).collect();
    assert_eq!(
        lines[0],
        "put this into the table of `eu-central` in every copy of federation.toml:"
    );
    assert!(lines[2].starts_with("identity = \"p256:"), "{first}");
    assert_eq!(lines[3], "[[region.node]]");
    assert!(lines[4].starts_with("id      = \""), "{first}");
    assert_eq!(lines[5], "address = \"127.0.0.1:18445\"");
    for made in ["identity ES256 ", "audit EdDSA ", "witness EdDSA ", "node "] {
        assert!(first.contains(&format!("made {made}")), "{made}: {first}");
    }
    let again = federation.run(0, &["init"]).done();
    assert!(again.starts_with("nothing was missing\n") && again.contains(lines[4]), "{again}");
    let federation = Federation::initialised("test");
    let complete = federation.run(0, &["init"]).done();
    assert_eq!(
        complete,
        "nothing was missing\nthe node belongs to no federation yet: run `exequatur cluster bootstrap` or \
         `exequatur cluster join`\n"
    );
}

#[test]
fn a_wiped_directory_is_not_made_again_under_its_anchor() {
    let federation = Federation::initialised("test");
    fs::remove_dir_all(federation.path(0, "cluster")).unwrap();
    let message = federation.run(0, &["init"]).failed(1).to_owned();
    assert!(message.starts_with("error: wiped: the anchor belongs to node "), "{message}");
    assert!(
        message.contains("rejoin as a new node: move the directory and the anchor away"),
        "{message}"
    );
    assert!(!federation.path(0, "cluster").exists(), "nothing was made in its place");
    fs::remove_file(federation.path(0, "anchor/node")).unwrap();
    let made = federation.run(0, &["init", "--output", "json"]).json();
    assert_eq!(made["node"]["made"], true);
    let lacking = lacking(&made);
    assert!(!lacking.contains("identity =") && lacking.contains("[[region.node]]"), "{lacking}");
}

#[test]
fn an_anchor_that_is_missing_is_made_only_before_anything_was_pinned() {
    let federation = Federation::initialised("test");
    let anchor = federation.path(0, "anchor/node");
    fs::remove_file(&anchor).unwrap();
    let message = federation.bootstrap().failed(1).to_owned();
    assert!(message.ends_with("is missing: run `exequatur init`, which makes it\n"), "{message}");
    federation.run(0, &["init"]).done();
    assert!(anchor.exists());
    federation.bootstrap().done();
    fs::remove_file(&anchor).unwrap();
    let message = federation.run(0, &["init"]).failed(1).to_owned();
    assert!(message.starts_with("error: the anchor of node "), "{message}");
    assert!(!anchor.exists());
}

#[test]
fn the_directory_of_another_region_pins_nothing() {
    let federation = Federation::initialised("test");
    federation.bootstrap().done();
    fs::remove_dir_all(federation.path(1, "cluster")).unwrap();
    fs::rename(federation.path(2, "cluster"), federation.path(1, "cluster")).unwrap();
    let genesis = federation.file(0, "cluster/genesis");
    let answer = federation.run(1, &["cluster", "join", "--genesis", &genesis]);
    assert!(answer.failed(1).contains("was made for another region or federation"));
}

#[test]
fn a_region_on_a_single_machine_has_a_ledger_of_its_own_and_joins_no_other() {
    let region = Region::new();
    let made = region.run(&["init", "--output", "json"]).json();
    let node = &made["node"];
    assert_eq!((&node["pinned"], &node["federation_lacks"]), (&Value::Bool(true), &Value::Null));
    let genesis = region.path("cluster/genesis").display().to_string();
    let message = region.run(&["cluster", "join", "--genesis", &genesis]).failed(1).to_owned();
    assert!(message.starts_with("error: the node has pinned the genesis "), "{message}");
}

#[test]
fn the_only_node_applies_both_new_files_at_once() {
    let region = Region::new();
    region.run(&["init"]).done();
    let renamed = |text: &str| text.replace("\"global\"", "\"staff\"");
    region.file("region.toml", &renamed(REGION));
    // The version must increase, because other nodes would know the policy by it.
    region.file("federation.toml", &renamed(FEDERATION));
    assert!(region.run(&["run"]).failed(1).contains("version"));
    let next = FEDERATION.replacen("name = \"test\"", "name = \"test\"\nversion = 2", 1);
    region.file("federation.toml", &renamed(&next));
    region.start().says("operations=");
}

#[test]
fn a_key_store_that_is_not_the_one_of_federation_toml_is_refused() {
    let federation = Federation::initialised("test");
    let strange = Federation::new("test");
    for name in ["region.toml", "federation.toml"] {
        fs::copy(federation.path(0, name), strange.path(0, name)).unwrap();
    }
    let message = strange.run(0, &["init"]).failed(1).to_owned();
    assert!(message.starts_with("error: federation.toml has the identity p256:"), "{message}");
    assert!(!strange.path(0, "cluster").exists());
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
