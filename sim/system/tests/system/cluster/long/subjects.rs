//! One person's data is reported and erased from their home region, in a region that they have visited and
//! at a stand-in that has served them.

use exequatur_lab::{
    cluster::{http::refresh_of, wait_for, wait_until},
    harness::{files::REGIONS, site::CommandOutput},
};
use serde_json::Value;

use super::{
    super::revocation::World,
    borders::{allow_billing_call, open_the_border},
    logins::keep,
};

const HOME: usize = 0;
const VISITED: usize = 1;
const THIRD: usize = 2;
/// The id, which every personal claim of the person contains.
const MARKER: &str = "marker-7f3a";
const ARCHIVE: &str = r#"
[[audit.archive]]
name = "local"
to = "file:archive"
jurisdiction = "EU"
content = "records"
every = "1s"
"#;

impl World {
    /// Searches the archive, a bundle and its report for the marker, once they have the crossings.
    fn check_copies(&self) {
        let shell =
            |line: &str| self.lab.sites[HOME].shell(&format!("PATH=$PATH:/usr/bin:/bin; {line}"));
        wait_until("the crossings in the archive", || {
            shell("find archives -type f -exec zcat -f {} + | grep -aq set_region").code == Some(0)
        });
        shell("exequatur audit export keys --output json >keys.json").done();
        shell("exequatur audit export --out all.tar && mkdir all && tar -xf all.tar -C all").done();
        shell(
            "exequatur audit evidence all.tar --keys keys.json --out all/report.html --output json >all/report.json",
        );
        let all = shell("find archives all -type f -exec zcat -f {} + | tr -cd ' -~'").done();
        assert!(all.contains("standard-clauses") && all.contains("<html") && !all.contains(MARKER));
    }

    fn subject(&self, person: &str, verb: &str, more: &[&str]) -> CommandOutput {
        let site = &self.lab.sites[HOME];
        std::fs::write(site.path("person"), person).unwrap();
        let answer = site.exequatur(
            &[&["subject", verb, "--provider", "global", "--from", "person"], more].concat(),
        );
        // Only the copy of the data has the person's id and claims.
        assert!(!answer.err.contains(MARKER) && (verb == "report" || !answer.out.contains(MARKER)));
        answer
    }

    /// Returns the personal parts that a region can read.
    fn personal_parts(&self, node: usize) -> Vec<String> {
        let show = ["audit", "show", "--last", "10000", "--personal", "--output", "json"];
        let shown: Value =
            serde_json::from_str(&self.lab.sites[node].exequatur(&show).done()).unwrap();
        let records = shown["records"].as_array().unwrap().iter();
        assert!(records.clone().all(|entry| !entry["record"].to_string().contains(MARKER)));
        records
            .filter(|entry| !entry["personal"].is_null())
            .map(|entry| entry["personal"].to_string())
            .collect()
    }

    fn serve_at_stand_in(&self, persons: [&str; 2]) {
        let home = REGIONS[HOME].name;
        let site = &self.lab.sites[HOME];
        site.exequatur(&["region", "evacuate", home, "--stand-in", "us-east"]).done();
        for person in persons {
            wait_until("a token of the stand-in", || self.ask_stand_in(person, home).status == 200);
        }
        site.exequatur(&["region", "return", home]).refused(4);
        self.lab.sites[VISITED].exequatur(&["region", "return", home]).done();
    }
}

fn check_report(world: &World) {
    let said = world.subject(MARKER, "report", &[]);
    assert!(said.err.contains("former home regions"), "{}", said.err);
    let report = said.done();
    for part in [
        "It has 2 records, 1 refresh token, the stored claims of 1 token",
        "Stored so that your session ends or loses rights when it should",
        "1 token for us-east, requested by orders-gateway",
        "purpose: support; legal basis: standard contractual clauses",
        "It has 2 records, 0 refresh tokens, the stored claims of 1 token",
        "Stored to keep you logged in",
        "Your identifier at ",
        ") stood in for your home region, 1 time",
        "Nothing was found of you as a guest in: ap-southeast",
    ] {
        assert!(report.contains(part), "{part}: {report}");
    }
    world.check_copies();
    assert!(world.subject(MARKER, "erase", &["--also", "ada"]).refused(1).contains("has no `ada`"));
    let stand_in = &world.lab.sites[VISITED];
    std::fs::write(stand_in.path("person"), MARKER).unwrap();
    let there =
        stand_in.exequatur(&["subject", "report", "--provider", "global", "--from", "person"]);
    assert!(there.refused(4).contains("run the command also in: eu-central"));
    let asked = ["audit", "show", "--event", "operator_acting", "--last", "99"];
    assert!(
        world.lab.sites[VISITED]
            .exequatur(&asked)
            .done()
            .contains("operator=region:eu-central  action=report_subject")
    );
    assert!(world.lab.sites[THIRD].exequatur(&asked).done().contains("action=report_subject"));
    let unknown = world.subject("nobody", "erase", &[]);
    for part in ["us-east: nothing found as a guest", "former home regions", "kept in the ledger"] {
        assert!(unknown.out.contains(part), "{part}: {}", unknown.out);
    }
    assert!(unknown.refused(4).contains("nothing was found"));
}

#[test]
fn a_person_is_reported_and_erased_in_every_region_that_has_served_them() {
    let mut world = World::form_after(|lab| {
        open_the_border(lab);
        super::super::stand_in::prepare(lab);
        keep(lab, HOME);
        lab.edit(HOME, |text| text.to_owned() + ARCHIVE);
        std::fs::create_dir_all(lab.sites[HOME].path("archives/archive")).unwrap();
        allow_billing_call(lab, VISITED, "");
    });
    let [(_, refresh_token), (_, others)] = [MARKER, "grace"].map(|person| {
        world.cross(person);
        world.exchange_and_keep(HOME, person)
    });
    world.serve_at_stand_in([MARKER, "grace"]);

    check_report(&world);

    // A region holds its records, and is away.
    let hold = |world: &World, words: &[&str]| {
        world.lab.sites[VISITED].exequatur(&[&["audit", "hold"], words].concat())
    };
    hold(&world, &["add", "secret-case", "--from", "2020-01-01"]).done();
    world.lab.stop(VISITED);
    let away = world.subject(MARKER, "erase", &[]);
    for part in ["(this region): no longer has the personal part of 2 records", "us-east: unknown"]
    {
        assert!(away.out.contains(part), "{part}: {}", away.out);
    }
    assert!(away.refused(4).contains("incomplete in: us-east."));
    let open = world.subject(MARKER, "report", &[]);
    assert!(
        open.out.contains("is not confirmed yet in") && !open.out.contains("no such place"),
        "{}",
        open.out
    );
    assert!(open.refused(4).contains("incomplete in us-east"));
    world.lab.start(VISITED);
    let held = wait_for("an answer", || {
        let said = world.subject(MARKER, "erase", &[]);
        said.out.contains("a hold").then_some(said)
    });
    assert!(
        held.out.contains("kept 2 records: a hold of that region")
            && !held.out.contains("secret-case")
    );
    held.refused(4);
    // The erasure continues without another command.
    hold(&world, &["end", "secret-case"]).done();
    wait_until("the erasure of what was held", || {
        let said = world.subject(MARKER, "report", &[]);
        said.code == Some(4) && said.err.contains("nothing was found")
    });
    for node in [HOME, VISITED] {
        let parts = world.personal_parts(node);
        assert!(parts.len() == 2 && !parts.concat().contains(MARKER), "{parts:?}");
        world.lab.sites[node].exequatur(&["audit", "verify"]).done();
    }
    let refresh = |token: &str| {
        let form = refresh_of(token);
        world.ask_until(HOME, "/token", &form, |reply| reply.status != 503).status
    };
    assert_eq!((refresh(&refresh_token), refresh(&others)), (400, 200));
    world.lab.finish();
}
