//! A stand-in that has served users adds an archive abroad, a stream and a long minimum period. None of it
//! applies to these users before their home region has approved it.

use std::fs;

use exequatur_lab::{cluster::wait_until, harness::files::REGIONS};

use super::super::{revocation::World, stand_in::prepare};

const HOME: usize = 0;
const HOST: usize = 1;
const OF_HOME: &str = r#""home":"eu-central""#;
const WIDER: &str = r#"
[audit]
keep    = "2000d"
minimum = "2000d"
records = { requests = "2000d" }

[[audit.archive]]
name         = "far"
to           = "file:archive"
jurisdiction = "BR"
content      = "records"
legal_basis  = { code = "standard-clauses" }
every        = "1s"

[[audit.stream]]
name         = "soc"
to           = "file:events.jsonl"
format       = "json"
jurisdiction = "BR"
"#;

/// Returns the printable content of the host's archive.
fn archived(world: &World) -> String {
    let line = "PATH=$PATH:/usr/bin:/bin; find archives -type f -exec zcat -f {} + | tr -cd ' -~'";
    world.lab.sites[HOST].shell(line).out
}

fn streamed(world: &World) -> String {
    fs::read_to_string(world.lab.sites[HOST].path("streams/events.jsonl")).unwrap_or_default()
}

#[test]
fn wider_terms_of_a_stand_in_apply_to_users_only_after_their_region_has_approved() {
    let world = World::form_after(prepare);
    let name = REGIONS[HOME].name;
    let at_home = |words: &[&str]| world.lab.sites[HOME].exequatur(words);
    let at_host = |words: &[&str]| world.lab.sites[HOST].exequatur(words);
    let serve = |person: &str| {
        wait_until("a token of the stand-in", || world.ask_stand_in(person, name).status == 200);
    };
    at_home(&["region", "evacuate", name, "--stand-in", "us-east"]).done();
    serve("ada");

    fs::create_dir_all(world.lab.sites[HOST].path("archives/archive")).unwrap();
    world.lab.edit(HOST, |text| text.to_owned() + WIDER);
    let plan = at_host(&["plan"]);
    let said = format!("{}{}", plan.out, plan.err);
    for part in ["`exequatur approve us-east` in eu-central", "`audit.minimum` of 2000d", "`far`"] {
        assert!(said.contains(part), "{part}: {said}");
    }
    world.lab.apply(HOST);

    // The failover goes on. Records of the host's own users fill the tile, and reach both recipients.
    wait_until("the stream", || !streamed(&world).is_empty());
    serve("grace");
    for _ in 0..256 {
        world.exchange(HOST, "edsger");
    }
    let has_token = |text: String| text.contains("token_authorized");
    wait_until("own records", || has_token(archived(&world)) && has_token(streamed(&world)));
    assert!(!archived(&world).contains(OF_HOME) && !streamed(&world).contains(OF_HOME));

    at_home(&["region", "return", name]).refused(4);
    at_host(&["region", "return", name]).done();
    let register = || at_home(&["region", "flows"]).done();
    wait_until("the proposal", || register().contains("Proposed, and not approved by eu-central"));
    fs::write(world.lab.sites[HOME].path("person"), "ada").unwrap();
    let erased = at_home(&["subject", "erase", "--provider", "global", "--from", "person"]);
    erased.done();

    at_home(&["approve", "us-east", "--yes"]).done();
    wait_until("the earlier records", || archived(&world).contains(OF_HOME));
    wait_until("the terms in force", || {
        let text = register();
        !text.contains("Proposed") && text.contains("the archive `far` in `BR` (place ")
    });
    for part in
        ["it refuses an erasure for 2000d", "| audit copy | archive `far` of us-east | BR |"]
    {
        assert!(register().contains(part), "{part}");
    }
    fs::write(world.lab.sites[HOME].path("person"), "grace").unwrap();
    at_home(&["subject", "erase", "--provider", "global", "--from", "person"]).refused(4);
    world.lab.finish();
}
