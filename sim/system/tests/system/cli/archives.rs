//! `[[audit.archive]]`: what may be archived where, and what a running node writes.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use exequatur_lab::harness::{process::Process, site};
use exequatur_testkit::wait::wait_until;
use serde_json::json;

use super::bundles::{Audited, answer};

pub(crate) fn table(name: &str, to: &str, keys: &str) -> String {
    format!("\n[[audit.archive]]\nname = \"{name}\"\nto = \"{to}\"\nevery = \"1s\"\n{keys}\n")
}

pub(crate) const RECORDS: &str = "jurisdiction = \"EU\"\ncontent = \"records\"";

impl Audited {
    /// Creates the folder of an archive, and a link with its name for the auditor's commands.
    pub(crate) fn create_archive(&self, name: &str) {
        self.shell(&format!("mkdir -p archives/{name}; ln -s archives/{name} {name}"));
    }

    /// Waits until the archive in a folder has a log of this size.
    fn wait_for_archive(&self, folder: &str, size: u64, copy: &str) {
        wait_until("the archive", || {
            self.shell(copy);
            let found = self.run(&format!("audit verify {folder} --keys keys.json --output json"));
            let archived =
                (found.code == Some(0)).then(|| found.json()["logs"][0]["size"].as_u64());
            let archived = archived.flatten();
            assert!(archived <= Some(size), "{}", self.run("audit show --last 3").out);
            archived == Some(size)
        });
    }

    pub(crate) fn wait_for_fault(&self, reason: &str) {
        wait_until(reason, || self.run("status").out.contains(reason));
    }
}

#[test]
fn records_leave_the_jurisdiction_only_with_a_legal_basis() {
    let abroad = "jurisdiction = \"US\"\ncontent = \"records\"";
    let basis = |code| format!("{abroad}\nlegal_basis = {{ code = \"{code}\" }}");
    let s3 = |url| format!("{RECORDS}\ns3 = {{ endpoint = \"{url}\", credentials_file = \"c\" }}");
    let with = |keys: &str| s3("https://s3.example").replace(" }", &format!(", {keys} }}"));
    let without_file =
        |keys: &str| format!("{RECORDS}\ns3 = {{ endpoint = 'https://s3.example'{keys} }}");
    for (to, keys, error) in [
        ("file:a", RECORDS.to_owned(), None),
        ("file:a", "jurisdiction = \"US\"".to_owned(), None),
        ("file:a", basis("standard-clauses"), None),
        ("file:a", abroad.to_owned(), Some("need a legal basis to go from EU to US")),
        ("file:a", basis("same-jurisdiction"), Some("need a legal basis")),
        ("file:a", String::new(), Some("jurisdiction")),
        ("s3://logs", RECORDS.to_owned(), Some("a bucket needs `s3")),
        ("s3://logs/../x", s3("https://s3.example"), Some("no place for an archive")),
        ("s3://logs", s3("http://s3.example"), Some("neither an https URL")),
        ("s3://logs", with("encryption = 'sse-s3', accept = ['no-lock', 'overwrites']"), None),
        ("s3://logs", with("encryption = 'sse-kms', kms_key_id = 'alias/audit'"), None),
        ("s3://logs", with("kms_key_id = 'alias/audit'"), Some("only `sse-kms` has")),
        ("s3://logs", without_file(", credentials = 'default-chain'"), None),
        ("s3://logs", without_file(", credentials = 'instance'"), Some("default-chain")),
        ("s3://logs", without_file(""), Some("needs `credentials` or `credentials_file`")),
        ("s3://logs", with("credentials = 'default-chain'"), Some("exclude each other")),
    ] {
        let answer = Audited::with(&table("a", to, &keys)).run("config check");
        let said = format!("{}{}", answer.out, answer.err);
        assert_eq!(answer.code == Some(0), error.is_none(), "{keys}: {said}");
        assert!(said.contains(error.unwrap_or_default()), "{keys}: {said}");
    }
    let register = Audited::with(&table("a", "file:a", &basis("consent"))).run("region flows");
    let register = register.done();
    let row = register.lines().find(|line| line.contains("| audit copy | archive `a` at file:"));
    assert!(row.is_some_and(|row| row.contains("| US | consent |")), "{register}");
}

#[test]
fn a_folder_gets_records_or_only_hashes_once_it_exists() {
    let hashes = table("central", "file:hashes", "jurisdiction = \"US\"");
    let audited = Audited::with(&(table("local", "file:records", RECORDS) + &hashes));
    audited.create_archive("hashes");
    audited.run("init").done();
    let _node = audited.region.serve();
    // More than one step of the archiver.
    let size = audited.record(1_100);
    audited.wait_for_archive("hashes", size, ":");
    assert_eq!(audited.verify("hashes").json()["logs"][0]["proven"], json!([]));
    audited.shell("cp -r archives/hashes probed");
    let unverified = || audited.verify("probed").json()["unverified_files"].clone();
    let before = unverified();
    audited.shell("touch probed/eu-central/probe");
    assert_eq!(unverified(), before);
    audited.shell(r#"test -z "$(find archives/hashes -name entries)""#);
    audited.shell(
        "cp -r archives/hashes holed; cd holed/*/????????????????; find heads -type f -delete",
    );
    audited.shell(&format!(
        "cd holed/*/????????????????; cp ../../../hashes/*/*/heads/{size} heads; rm tile/0/002"
    ));
    assert_eq!(audited.verify("holed").json()["logs"][0]["without_leaves"], 256);
    audited.shell("cd holed/*/????????????????; touch heads/767");
    assert!(audited.verify("holed").failed(3).contains("`tile/0/002` is missing"));
    audited.wait_for_fault("is no folder: create it");

    audited.create_archive("records");
    audited.wait_for_archive("records", size, ":");
    let log = audited.verify("records").json()["logs"][0].clone();
    assert_eq!(log["proven"], json!([{ "start": 0, "end": size }]));

    // The archive's own keys confirm nothing.
    let alone = audited.run("audit verify records");
    assert!(alone.failed(4).contains("keys are not confirmed"));
    assert!(alone.out.contains("(SHA-256 ") && !alone.out.contains("Proven:"), "{}", alone.out);

    a_bucket_gives_a_verdict_only_if_it_delivers_its_files(&audited);
    what_an_archive_lacks_or_has_too_much_counts_against_its_region(&audited);

    // A log that is refused hides no other.
    audited
        .shell("cp -r archives/records mixed; cd mixed/eu-central; cp -r ???????????????? 0000000000000000");
    let mixed = audited.run("audit verify mixed --keys keys.json");
    assert!(mixed.failed(3).contains("0000000000000000: the keys name no such log"));
    assert!(mixed.out.contains("records 0 to"), "{}", mixed.out);
    audited.verify("mixed").failed(3);
    let rest = audited.verify("mixed --set-aside 0000000000000000");
    assert_eq!((rest.code, &rest.json()["logs"][0]), (Some(0), &log), "{}", rest.err);
    assert_eq!(rest.json()["not_checked"], json!(["eu-central/0000000000000000"]));
    let own = format!("mixed --set-aside {}", log["log"].as_str().unwrap());
    assert!(audited.verify(&own).failed(1).contains("cannot be set aside"));

    let folder = audited.region.path("records/eu-central").join(log["log"].as_str().unwrap());
    let tile = folder.join(format!("tile/0/{:03}", size / 256));
    fs::write(&tile, "other").unwrap();
    audited.record(256);
    audited.wait_for_fault("exists with other content");
    assert!(fs::read(&tile).unwrap() == b"other");
}

fn what_an_archive_lacks_or_has_too_much_counts_against_its_region(audited: &Audited) {
    let after = |change: &str, arguments: &str| {
        audited
            .shell(&format!("rm -rf shared; cp -r archives/records shared; cd shared; {change}"));
        audited.verify(arguments)
    };
    after("echo junk >eu-central/period", "shared").done();
    let emptied = after("rm -r eu-central/*/tile/entries", "shared");
    assert!(emptied.failed(4).contains("earlier versions"), "{}", emptied.err);
    let other = "mkdir us; touch us/begun";
    assert!(after(other, "shared").failed(4).contains("no log of us"));
    after(other, "shared --region eu-central").done();
    assert!(after(":", "shared --region us").failed(4).contains("no log of us"));
    let linked = after("mkdir us; ln -s .. us/0000000000000001", "shared");
    assert!(linked.failed(3).contains("is no regular file"), "{}", linked.err);
    assert_eq!(linked.json()["logs"][0]["region"], "eu-central");
    assert!(after(":", "shared/eu-central").failed(1).contains("give the place above it"));
}

#[test]
fn options_that_would_have_no_effect_are_refused() {
    let audited = Audited::with("");
    for (arguments, option) in [
        ("a.jwt --file a.json --quorum 2", "--quorum"),
        ("a.jwt --file a.json --from 2026-10-01", "--from"),
        ("a.jwt --region eu", "--region"),
        ("--region eu", "--region"),
        (". --file a.json", "--file"),
    ] {
        let answer = audited.run(&format!("audit verify {arguments}"));
        assert!(answer.failed(1).contains(option), "{arguments}: {}", answer.err);
    }
}

fn a_bucket_gives_a_verdict_only_if_it_delivers_its_files(audited: &Audited) {
    audited.shell("cp -r archives/records bucket; (cd bucket; find * -type f | sort >../listed)");
    audited.shell("umask 077; echo id:secret >c");
    let server = serve_bucket(audited.region.path(""));
    let verify = |bucket: &str, keys: &str| {
        audited.run(&format!(
            "audit verify s3://{bucket} --s3-endpoint http://{server} --s3-credentials-file c{keys}"
        ))
    };
    assert!(verify("whole", " --keys keys.json").done().contains("records 0 to"));
    a_role_reads_a_bucket_only_if_the_command_asks(audited, server);
    let alone = verify("whole", "");
    assert!(alone.failed(4).contains("keys are not confirmed"));
    assert!(alone.out.contains("records 0 to") && !alone.out.contains("Proven:"), "{}", alone.out);
    for (bucket, reason) in
        [("refusing", "nothing is verified"), ("expiring", "since the files were listed")]
    {
        for keys in [" --keys keys.json", ""] {
            let answer = verify(bucket, keys);
            assert!(answer.failed(2).contains(reason) && answer.out.is_empty(), "{}", answer.out);
        }
    }
}

/// The server also plays the container's agent, with a file that it does not list.
fn a_role_reads_a_bucket_only_if_the_command_asks(audited: &Audited, server: SocketAddr) {
    let role = json!({
        "AccessKeyId": "ASIAROLE", "SecretAccessKey": "s", "Token": "t",
        "Expiration": "2200-01-01T00:00:00Z",
    });
    fs::write(audited.region.path("bucket/role"), role.to_string()).unwrap();
    let verify = |path: &str, options: &str| {
        let arguments = format!(
            "audit verify s3://whole --s3-endpoint http://{server} --keys keys.json{options}"
        );
        let mut command = Command::new(site::program());
        command.current_dir(audited.region.path("")).args(arguments.split(' ')).env_clear();
        command.env("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("http://{server}/agent/{path}"));
        answer(&mut command)
    };
    assert!(verify("role", "").failed(1).contains("add `--s3-default-chain`"));
    assert!(verify("role", " --s3-default-chain").done().contains("records 0 to"));
    assert!(verify("none", " --s3-default-chain").failed(2).contains("the container's agent"));
}

/// Serves the folder `bucket`, whose paths are in the file `listed`, as every bucket of an S3 server.
fn serve_bucket(folder: PathBuf) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let Some(target) = head.first().and_then(|line| line.split(' ').nth(1)) else {
                continue;
            };
            let (status, body) = bucket_answer(&folder, target);
            let head = format!(
                "HTTP/1.1 {status} Status\r\netag: \"1\"\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
                body.len()
            );
            // The command may have ended at an earlier failure.
            let _ = stream.write_all(&[head.into_bytes(), body].concat());
        }
    });
    address
}

/// The buckets `refusing` and `expiring` list one file of records that they do not deliver.
fn bucket_answer(folder: &Path, target: &str) -> (u16, Vec<u8>) {
    if target.contains("list-type=") {
        let item = |key: &str| {
            format!(
                "<Contents><Key>{key}</Key><Size>1</Size>\
                 <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            )
        };
        let items: String =
            fs::read_to_string(folder.join("listed")).unwrap().lines().map(item).collect();
        return (200, format!("<ListBucketResult>{items}</ListBucketResult>").into_bytes());
    }
    let (bucket, key) = target.trim_start_matches('/').split_once('/').unwrap();
    match (bucket, key.ends_with("tile/entries/001"), fs::read(folder.join("bucket").join(key))) {
        ("refusing", true, _) => (403, b"<Code>AccessDenied</Code>".to_vec()),
        ("expiring", true, _) | (_, _, Err(_)) => (404, b"<Code>NoSuchKey</Code>".to_vec()),
        (_, _, Ok(file)) => (200, file),
    }
}

#[test]
fn a_bucket_that_cannot_be_reached_is_neither_locked_nor_refused() {
    // Nothing listens at this port.
    let s3 = "s3 = { endpoint = \"http://127.0.0.1:1\", credentials_file = \"c\" }";
    let audited = Audited::with(&table("central", "s3://logs", &format!("{RECORDS}\n{s3}")));
    audited.shell("umask 077; mkdir secrets; echo id:secret >secrets/c; cp secrets/c c");
    audited.run("init").done();
    let _node = audited.region.serve();
    audited.record(1);
    audited.wait_for_fault("archive `central`: cannot tell whether a new file is locked");
    audited.wait_for_fault("the bucket of the archive `central` may not lock new files");
    let status = audited.run("status --output json").json();
    assert_eq!(status["archives"][0]["probe"]["overwrite"]["state"], "unknown");

    let bucket = "s3://logs --s3-endpoint http://127.0.0.1:1 --s3-credentials-file c";
    let answer = audited.run(&format!("audit verify {bucket} --keys keys.json"));
    assert!(answer.failed(2).contains("nothing is verified"));
    let answer = audited.run(&format!("audit verify {bucket}"));
    assert!(answer.failed(2).contains("nothing is verified"));
}

#[test]
fn sts_is_reached_through_the_proxy_of_the_machine_and_not_that_of_a_revision() {
    let [of_machine, of_revision] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let url = |proxy: &TcpListener| format!("http://{}", proxy.local_addr().unwrap());
    let s3 = "s3 = { endpoint = \"https://s3.example\", credentials = \"default-chain\" }";
    let archive = table("central", "s3://logs", &format!("{RECORDS}\n{s3}"));
    let audited = Audited::with(&format!("{archive}[proxy]\nurl = \"{}\"\n", url(&of_revision)));
    audited.run("init").done();
    let mut run = Command::new(site::program());
    run.args(["run", "--config", &audited.region.config()])
        .env_clear()
        .env("HTTPS_PROXY", url(&of_machine))
        .env("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/exequatur")
        .env("AWS_WEB_IDENTITY_TOKEN_FILE", audited.region.file("identity", "token"));
    let _node = Process::start(&mut run, &audited.region.path("node.log"));
    let is_asked_for_sts = |proxy: &TcpListener| {
        proxy.set_nonblocking(true).unwrap();
        proxy.accept().is_ok_and(|(stream, _)| {
            let mut line = String::new();
            BufReader::new(stream).read_line(&mut line).is_ok() && line.starts_with("CONNECT sts.")
        })
    };
    wait_until("a request for STS", || {
        assert!(!is_asked_for_sts(&of_revision));
        is_asked_for_sts(&of_machine)
    });
}

/// What `make interop` runs.
mod interop {
    use exequatur_lab::harness::programs;
    use exequatur_platform::net::loopback::free_port;

    use super::*;

    /// The rights that the documentation names.
    const POLICY: &str = r#"{"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::logs"},
        {"Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObject", "s3:GetObjectRetention"],
         "Resource": "arn:aws:s3:::logs/a/eu-central/*"}]}"#;

    #[test]
    fn a_locked_bucket_of_minio_gets_the_log_and_catches_up_after_an_outage() {
        let address = free_port().unwrap();
        let s3 = format!("s3 = {{ endpoint = \"http://{address}\", credentials_file = \"c\" }}");
        let audited = Audited::with(&table("central", "s3://logs/a", &format!("{RECORDS}\n{s3}")));
        let mc = format!(
            "mc() {{ MC_HOST_s=http://minioadmin:minioadmin@{address} '{}' -q -C mc \"$@\"; }}",
            programs::minio("mc").display()
        );
        let start = |log: &str| {
            let mut minio = Command::new(programs::minio("minio"));
            minio
                .current_dir(audited.region.path(""))
                .envs([("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off")]);
            minio.args([
                "server",
                "data",
                "--certs-dir",
                "certs",
                "--address",
                &address.to_string(),
            ]);
            let server = Process::start(&mut minio, &audited.region.path(log));
            audited.shell(&format!("{mc}; mc ready s"));
            server
        };
        let mut server = start("first.log");
        audited.region.file("policy.json", POLICY);
        audited.shell(&format!(
            "{mc}; mc mb --with-lock s/logs; mc retention set --default compliance 1d s/logs
            mc admin user add s region the-true-secret; mc admin policy create s region policy.json
            mc admin policy attach s region --user region; umask 077; mkdir secrets
            echo region:a-wrong-secret >secrets/c"
        ));
        audited.run("init").done();
        let _node = audited.region.serve();
        audited.wait_for_fault("with status 403 and the code `SignatureDoesNotMatch`");
        audited.shell("echo region:the-true-secret >secrets/c");
        let copy = format!("{mc}; rm -rf copy; mkdir copy; mc mirror s/logs/a copy || :");
        audited.wait_for_archive("copy", audited.record(300), &copy);

        server.terminate();
        let size = audited.record(300);
        audited.wait_for_fault("cannot use `eu-central/");
        let _server = start("second.log");
        audited.wait_for_archive("copy", size, &copy);
        assert_eq!(
            audited.verify("copy").json()["logs"][0]["proven"],
            json!([{ "start": 0, "end": size }])
        );

        // No turn has written a second version of a full tile.
        audited.shell(&format!("{mc}; mc ls -r --versions s/logs >versions"));
        audited.shell("test $(grep -c 'tile/0/000$' versions) = 1");
    }
}
