//! Regions on PostgreSQL: one node without `listen.peer` serves, and others wait for its end. If
//! the server is away, nothing is lost or left half-done.

use std::{fs, process::Command};

use exequatur_lab::harness::{
    cli::region::{Region, answers},
    postgres::{database, execute, relayed_database},
    region::REGION,
};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::wait::wait_until;

/// What every command says while the server is away.
const AWAY: &str = "error: nothing listens at `127.0.0.1:";

fn files(url: &str) -> Region {
    Region::with(&REGION.replace("sqlite:region.db", url))
}

fn region(url: &str) -> Region {
    let region = files(url);
    region.run(&["init"]).done();
    region
}

#[test]
fn a_second_node_waits_until_the_first_has_ended() {
    let region = region(&database("waits"));
    let mut first = region.serve();
    let mut second = region.start();
    let output = second.wait_for_line("database");
    assert!(output.contains("another node uses the database: this node waits"), "{output}");
    assert_eq!(first.terminate().code(), Some(0));
    answers(&mut second);

    let mut third = region.start();
    third.wait_for_line("this node waits");
    assert_eq!(third.terminate().code(), Some(0), "a node that waits exits when it is stopped");
    assert_eq!(second.terminate().code(), Some(0));
}

#[test]
fn a_region_moves_from_sqlite_to_postgresql() {
    let region = Region::new();
    let url = database("moved");
    region.run(&["init"]).done();
    let copy = ["node", "copy-store", "--to", &url];
    let mut node = region.serve();
    let running = region.run(&copy).failed(1).to_owned();
    assert!(running.contains("is in use by another process: stop that process"), "{running}");
    assert_eq!(node.terminate().code(), Some(0));
    region.file("region.toml", &REGION.replace("sqlite:region.db", &url));
    let empty = region.run(&["init"]).failed(1).to_owned();
    assert!(empty.contains("is empty") && empty.contains("node copy-store"), "{empty}");
    region.file("region.toml", REGION);
    let said = region.run(&copy).done();
    assert!(said.contains(&format!("[store]\nurl = \"{url}\"\n")), "{said}");
    let moved = REGION.replace("sqlite:region.db", &url);
    let peer = "[listen]\npeer = \"127.0.0.1:8445\"";
    let other = Region::with(&moved.replace("[listen]", peer));
    for file in ["keys.sealed", "passphrase"] {
        fs::copy(region.path(file), other.path(file)).unwrap();
    }
    let early = other.run(&["init"]).failed(1).to_owned();
    assert!(early.contains("which is not running: start it"), "{early}");
    region.file("region.toml", &moved);
    let _node = region.serve();
    let again = region.run(&copy).failed(1).to_owned();
    assert!(again.contains("is not an SQLite file"), "{again}");
}

#[test]
fn another_key_store_does_not_take_the_secrets_from_running_nodes() {
    let url = database("resealed");
    let region = region(&url);
    let other = files(&url);
    let [copy, first, second] =
        ["copy", "first", "second"].map(|name| region.path(name).display().to_string());
    region.run(&["backup", &copy, "--shares", &first, &second]).done();
    let restore = ["recover", &copy, "--shares", &first, &second, "--yes"];
    let mut node = region.serve();
    assert!(other.run(&restore).failed(3).contains("stop all nodes"));
    node.terminate();
    other.run(&restore).done();
}

#[test]
fn a_node_whose_log_was_taken_over_ends_by_itself() {
    let url = database("taken");
    let region = region(&url);
    let mut node = region.serve();
    execute(&url, "UPDATE audit_log SET writer_epoch = writer_epoch + 1");
    let code = node.ended().code();
    let said = node.log();
    assert_eq!(code, Some(1), "{said}");
    // The writer notices it first if it has a record to write.
    let causes = ["another node has taken over `postgres://", "took over this audit log"];
    assert!(causes.iter().any(|cause| said.contains(cause)), "{said}");
    assert!(said.contains("run one node on a database, or several"), "{said}");
}

#[test]
fn a_copy_of_a_running_machine_ends_and_the_original_goes_on() {
    let moved = REGION.replace("sqlite:region.db", &database("cloned"));
    let with_port =
        || moved.replace("[listen]", &format!("[listen]\npeer = \"{}\"", free_port().unwrap()));
    let region = Region::with(&with_port());
    region.run(&["init"]).done();
    let original = region.serve();
    let copy = Region::new();
    let copied = Command::new("cp").arg("-a").arg(region.path(".")).arg(copy.path("")).status();
    assert!(copied.unwrap().success());
    copy.file("region.toml", &with_port());
    let mut clone = copy.start();
    wait_until("the end of one node", || {
        [&clone, &original].iter().any(|node| node.log().contains("\nerror: "))
    });
    assert!(clone.log().contains("this machine is a copy"), "{}{}", clone.log(), original.log());
    assert_eq!(clone.ended().code(), Some(1));
    region.run(&["keys", "rotate", "audit"]).done();

    // The step that the message names.
    fs::remove_dir_all(copy.path("cluster")).unwrap();
    fs::remove_file(copy.path("cluster.rollback_guard")).unwrap();
    copy.run(&["init"]).done();
    let _further = copy.serve();
    region.run(&["keys", "rotate", "audit"]).done();
}

#[test]
fn a_region_begins_only_while_its_database_answers() {
    let (url, mut relay) = relayed_database("absent");
    let region = files(&url);
    relay.close();
    let said = region.run(&["init"]).failed(1).to_owned();
    assert!(said.starts_with(AWAY), "{said}");
    assert_eq!(fs::read_dir(region.path("")).unwrap().count(), 1, "the region file");
    relay.open().unwrap();
    region.run(&["init"]).done();

    relay.close();
    let mut node = region.start();
    node.wait_for_line(
        "the node cannot start yet, and tries again: nothing listens at `127.0.0.1:",
    );
    relay.open().unwrap();
    answers(&mut node);
}

#[test]
fn a_region_stays_on_sqlite_if_the_server_is_away() {
    let region = Region::new();
    let (url, mut relay) = relayed_database("target");
    region.run(&["init"]).done();
    relay.close();
    let copy = ["node", "copy-store", "--to", &url];
    let said = region.run(&copy).failed(1).to_owned();
    assert!(said.starts_with(AWAY), "{said}");
    assert_eq!(region.serve().terminate().code(), Some(0));
    relay.open().unwrap();
    region.run(&copy).done();
}

mod long {
    use super::*;

    /// The server goes away after the first connection of `init`, after the second, and so on.
    #[test]
    fn an_interrupted_init_continues_when_the_database_is_back() {
        let (url, mut relay) = relayed_database("interrupted");
        let region = files(&url);
        let mut connections = 1;
        loop {
            relay.open_for(connections).unwrap();
            let answer = region.run(&["init"]);
            if answer.code == Some(0) {
                break;
            }
            let said = answer.failed(1);
            let is_clear = ["127.0.0.1:", "the region's database does not answer"];
            assert!(is_clear.iter().any(|text| said.contains(text)), "{said}");
            connections += 1;
        }
        assert!(connections > 3, "`init` was not interrupted: {connections}");
        relay.open().unwrap();
        region.serve();
    }
}
