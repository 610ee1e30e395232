//! A node whose ledger is another than the others' (I-C3).

use std::{fs, path::PathBuf};

use exequatur_core::{fixed::FixedBytes, region::RegionNumber, time::UnixTime};
use exequatur_lab::cluster::{Plan, TestLab};
use exequatur_ledger::{Batch, Command, Header, Ledger, Proposal, Tick, membership::NodeId};
use exequatur_verify::jose::sha256;

fn newest(lab: &TestLab, node: usize) -> PathBuf {
    let folder = lab.sites[node].path("cluster/snapshots");
    let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|file| file.extension().is_some_and(|e| e == "snapshot")).max().unwrap()
}

#[test]
fn diverged_node_stops_and_the_others_continue() {
    let mut lab = TestLab::form(Plan::DRIVEN);
    let odd = lab.others(lab.running()[0])[0];
    lab.revoke_until_acknowledged(odd);
    lab.sites[odd].exequatur(&["node", "debug", "snapshot"]).done();
    lab.status_when(odd, "a snapshot", |status| status.snapshot.is_some());
    lab.stop(odd);

    // Something happened here that happened nowhere else; every checksum is right.
    let file = newest(&lab, odd);
    let genesis = FixedBytes(sha256(&fs::read(lab.genesis_file()).unwrap()));
    let (head, mut ledger) = Ledger::restore(&fs::read(&file).unwrap(), genesis).unwrap();
    let header = Header {
        region: RegionNumber::new(1).unwrap(),
        node: NodeId::new(1).unwrap(),
        serial: 1,
        level: ledger.level(),
        proposed_at: UnixTime::from_seconds(1),
    };
    let only_here = Proposal { header, command: Command::Tick(Tick {}), signature: None };
    let before = ledger.digest();
    ledger.apply(head.last.unwrap().index, &Batch::from_proposal(&only_here).unwrap());
    assert_ne!(ledger.digest(), before);
    fs::write(&file, ledger.snapshot(&head)).unwrap();

    let said = lab.start_expecting_failure(odd);
    assert!(said.contains("differs from that of most voters"), "{said}");
    assert!(said.contains("(I-C3)") && said.contains("join as a new node"), "{said}");
    // The node cannot know which side lost data, so it names both causes.
    assert!(said.contains("this node is faulty, or the other voters were restored"), "{said}");
    let running = lab.running();
    lab.revoke_until_acknowledged(running[0]);
    lab.finish();
}
