//! `recover --rehearse`: the copy serves like the region, and writes to none of its places.

use std::{fs, io::ErrorKind, net::TcpListener, process::Command};

use exequatur_lab::harness::{
    cli::{
        recovery::{RECOVER, Saved, assert_changes_nothing, recovered, used},
        region::{Region, SECOND_CLIENT, answers},
        running::{OLD, Running, with_provider},
    },
    postgres::database,
    process::Process,
    region::REGION,
    site,
};
use exequatur_testkit::{keys::Key, wait::wait_until};

use super::archives::{RECORDS, table};

const REHEARSE: [&str; 5] = ["recover", "--rehearse", "--yes", "--output", "json"];

#[test]
fn a_rehearsal_refuses_other_machines_and_the_files_of_a_real_region() {
    let real = used(REGION);
    let saved = Saved::new(&real);
    let arguments = [&["--rehearse"][..], &saved.arguments()].concat();
    assert_changes_nothing(&real, &arguments, 3, "needs an empty machine");

    let software = REGION.lines().find(|line| line.starts_with("software")).unwrap();
    let vault =
        "transit = { addresses = ['http://127.0.0.1:8200'], mount = 'eu', token_file = 't' }";
    for (text, expected) in [
        (REGION.replace("sqlite:region.db", "postgres://eu@db.example/eu"), "`store.url`"),
        (
            REGION.replace("sqlite:region.db", "postgres://eu@localhost,db.example/eu"),
            "`store.url`",
        ),
        (REGION.replace("[listen]\n", "[listen]\npeer = '127.0.0.1:8445'\n"), "`listen.peer`"),
        (REGION.replace(software, vault).replace("\"software\"", "\"transit\""), "`keys.store"),
    ] {
        assert_changes_nothing(&Region::with(&text), &arguments, 3, expected);
    }

    // The region's own database may be on the same machine.
    let shared = REGION.replace("sqlite:region.db", &database("rehearsed"));
    let saved = Saved::new(&used(&shared));
    let arguments = [&["--rehearse"][..], &saved.arguments()].concat();
    assert_changes_nothing(&Region::with(&shared), &arguments, 3, "a database with tables");
    let arguments = [&["--database-restored"][..], &arguments].concat();
    assert_changes_nothing(&Region::with(&shared), &arguments, 3, "is that of the backup");
}

#[test]
fn a_copy_opens_no_other_database_of_its_machine() {
    let real = used(REGION);
    let copy = Region::new();
    recovered(&Saved::new(&real).run(&copy, &REHEARSE));
    let before = fs::read(real.path("region.db")).unwrap();
    let url = format!("sqlite:{}", real.path("region.db").display());
    copy.file("region.toml", &REGION.replace("sqlite:region.db", &url));
    for command in [&["run"][..], &["init"], &["keys", "rotate", "trailer"]] {
        let answer = copy.run(command);
        assert!(answer.failed(1).contains("with which the copy"), "{command:?}: {}", answer.err);
    }
    assert!(fs::read(real.path("region.db")).unwrap() == before);
}

mod long {
    use super::*;

    /// Starts the node of a copy, with a collector of traces in its environment.
    fn serve(copy: &Region, collector: &TcpListener, log: &str) -> Process {
        let mut command = Command::new(site::program());
        command.args(["run", "--config", &copy.config()]);
        let endpoint = format!("http://{}", collector.local_addr().unwrap());
        command
            .env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint)
            .env("OTEL_TRACES_SAMPLER", "always_on");
        let mut node = Process::start(&mut command, &copy.path(log));
        answers(&mut node);
        node
    }

    #[test]
    fn a_copy_keeps_the_subjects_and_writes_to_no_place_of_the_region() {
        // It stands for the bucket and for the collector, and answers nothing.
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        server.set_nonblocking(true).unwrap();
        let endpoint = format!("http://{}", server.local_addr().unwrap());
        let s3 = format!("{RECORDS}\ns3 = {{ endpoint = '{endpoint}', credentials_file = 's3' }}");
        let stream = "\n[[audit.stream]]\nname = 'soc'\nto = 'file:events'\n";
        let key = Key::ec();
        let machine = || {
            let region = with_provider(&key);
            let text = fs::read_to_string(region.config()).unwrap();
            region.file("region.toml", &format!("{text}{stream}{}", table("a", "s3://logs", &s3)));
            let credentials = "umask 077; mkdir -p secrets; echo id:secret >secrets/s3";
            let mut shell = Command::new("sh");
            assert!(
                shell
                    .args(["-c", credentials])
                    .current_dir(region.path(""))
                    .status()
                    .unwrap()
                    .success()
            );
            region
        };
        let has_stream = |region: &Region| region.path("streams/events").exists();

        let mut real = Running::start_in(machine());
        let sub = real.sub(&key, OLD, "ada");
        let saved = Saved::new(&real.region);
        wait_until("the bucket's first request", || server.accept().is_ok());
        wait_until("the stream", || has_stream(&real.region));
        real.node.terminate();
        while server.accept().is_ok() {}

        let region = machine();
        let plan = saved.run(&region, &["recover", "--dry-run"]).out;
        for place in ["the archive `a`: `s3://logs/` at http", "stream `soc`", "add --rehearse"] {
            assert!(plan.contains(place), "{place}: {plan}");
        }
        let result = recovered(&saved.run(&region, &REHEARSE));
        assert!(!result["writes_to"].to_string().contains("s3://"), "{result}");
        let mut copy = Running { node: serve(&region, &server, "first.log"), region };
        assert_eq!(copy.sub(&key, OLD, "ada"), sub);
        copy.wait_for_status("copy of a rehearsal");

        let text = copy.text();
        let second = table("b", "s3://more", &s3);
        copy.write(&format!("{text}{SECOND_CLIENT}{second}"));
        let applied = copy.run(&["apply", "--yes"]);
        assert_eq!(applied.code, Some(0), "{}", applied.err);
        assert!(copy.run(&["backup", "-"]).failed(3).contains("copy of a rehearsal"));
        assert!(copy.node.terminate().success());

        // Either mark is enough.
        fs::remove_file(copy.region.path("state/rehearsal")).unwrap();
        copy.node = serve(&copy.region, &server, "second.log");
        assert_eq!(copy.sub(&key, OLD, "ada"), sub);
        copy.wait_for_status("copy of a rehearsal");
        assert!(copy.node.terminate().success());
        assert_eq!(server.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
        assert!(!has_stream(&copy.region));

        assert!(saved.run(&copy.region, &RECOVER).failed(3).contains("For a real recovery"));
        copy.write(&text.replace("sqlite:region.db", "postgres://eu@db.example/eu"));
        for command in [&["run"][..], &["init"], &["audit", "show"]] {
            assert!(copy.run(command).failed(1).contains("must reach no other machine"));
        }
    }
}
