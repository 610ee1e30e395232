//! The recipes of `node/docs/services/pipelines.md`: the jobs of four platforms, each with a token as its
//! platform documents it, reach a real database through a real Vault, and leave nothing behind.

use std::{fs, net::TcpStream, os::unix::fs::PermissionsExt as _, path::Path, process::Command};

use exequatur_lab::harness::{
    markdown::blocks,
    postgres,
    process::{Process, run_to_end},
    programs,
    repository::root,
    site,
};
use exequatur_platform::{
    clock::{Clock as _, SystemClock},
    net::loopback::free_port,
};
use exequatur_testkit::{
    Parties,
    pages::Pages,
    requests::workloads::{PLATFORMS, issued},
    wait::wait_until,
};
use serde_json::{Value, json};

use crate::readme::{Region, scratch};

/// The region's issuer on the page, and where the region of this test is before it has its port.
const ISSUER: [&str; 2] = ["https://eu-central.id.example", "http://127.0.0.1:8443"];
/// The listener on the page. The region of this test has no certificate.
const LISTEN: [&str; 2] = [
    "public = \"0.0.0.0:443\"\ntls    = { certificate = \"tls.pem\", private_key = \"tls.key\" }",
    "public = \"127.0.0.1:8443\"\noperations = \"127.0.0.1:9090\"\nplain_http = true",
];
/// The issuers of the platforms on the page, in the order of [`PLATFORMS`].
const ISSUERS: [&str; 4] = [
    "https://token.actions.githubusercontent.com",
    "https://gitlab.com",
    "https://kubernetes.default.svc.cluster.local",
    "https://spire.example.org",
];
/// The scripts that print a job's token, in the same order.
const SCRIPTS: [&str; 4] = ["github.sh", "gitlab.sh", "kubernetes.sh", "spiffe.sh"];
/// The file that Kubernetes mounts, in the directory of the job.
const MOUNTED: &str = "mounted-token";
const ADMINISTRATOR: &str = "administrator";

#[test]
fn pipeline_jobs_get_short_lived_database_credentials() {
    let page = fs::read_to_string(root().join("node/docs/services/pipelines.md")).unwrap();
    let scratch = scratch(&page);
    let directory = scratch.path();
    let pages = Pages::start();
    let now = SystemClock::start().now().seconds();
    let parties = Parties::new(pages.url(""), pages.url("/elsewhere"), move || now);
    for (path, keys) in parties.keys.issuer_key_sets() {
        pages.publish(path, &keys);
    }

    let platforms = ISSUERS.iter().zip(PLATFORMS);
    let platforms = platforms.map(|(shown, (path, _))| (*shown, pages.url(path)));
    let mut replacements: Vec<(&str, String)> = platforms.collect();
    replacements.extend([ISSUER, LISTEN].map(|[shown, real]| (shown, real.to_owned())));
    replace(directory, &["region.toml"], &replacements);
    let region = Region::start(directory);
    let issuer = region.real(ISSUER[1]);

    let database = postgres::database("pipelines");
    let sql = blocks(&page).into_iter().find(|block| block.language == "sql").unwrap();
    postgres::execute(&database, &sql.lines.join("\n"));
    let (_, place) = database.split_once('@').unwrap();
    let (server, name) = place.split_once('/').unwrap();
    let (host, port) = server.split_once(':').unwrap();

    let vault = free_port().unwrap();
    let replacements = [
        (ISSUER[0], issuer.clone()),
        ("export VAULT_ADDR=https://vault.example", format!("export VAULT_ADDR=http://{vault}")),
        ("db.example/orders", format!("{server}/{name}")),
        ("/var/run/secrets/exequatur/token", MOUNTED.to_owned()),
    ];
    replace(directory, &["vault.sh", "job.sh"], &replacements);
    replace(directory, &SCRIPTS, &replacements);
    let _vault = start_vault(directory, &vault.to_string());
    fs::write(directory.join("db-password"), "change-me").unwrap();
    let environment =
        [("VAULT_ADDR", format!("http://{vault}")), ("VAULT_TOKEN", ADMINISTRATOR.to_owned())];
    run_to_end(shell(directory, &["vault.sh"]).envs(environment));

    let query = "SELECT session_user || ' as ' || current_user";
    let psql = ["psql", "--host", host, "--port", port, "--dbname", name, "--command", query];
    for (script, platform) in SCRIPTS.into_iter().zip(PLATFORMS) {
        let token = issued(&parties, platform, &issuer);
        let mut job = shell(directory, &[&["job.sh", script][..], &psql].concat());
        place_job_token(&mut job, directory, &pages, &issuer, &token);
        let said = run_to_end(&mut job);
        assert!(said.contains("v-jwt-") && said.contains(" as orders_owner"), "{script}: {said}");
        wait_until("the end of the database role", || count_roles(&database) == "0");
    }
    assert_eq!(events(directory, "token_revoked"), SCRIPTS.len());

    // Kubernetes stops a job with SIGTERM for its first process.
    let command = "touch begun; exec sleep 3600";
    let mut job = shell(directory, &["job.sh", "kubernetes.sh", "sh", "-c", command]);
    place_job_token(&mut job, directory, &pages, &issuer, &issued(&parties, PLATFORMS[2], &issuer));
    let mut job = job.spawn().unwrap();
    wait_until("the command", || directory.join("begun").exists());
    assert_eq!(count_roles(&database), "1");
    run_to_end(Command::new("sh").args(["-c", &format!("kill -TERM {}", job.id())]));
    wait_until("the end of the job", || job.try_wait().unwrap().is_some());
    assert_eq!(job.wait().unwrap().code(), Some(143));
    wait_until("the end of the database role", || count_roles(&database) == "0");
    assert_eq!(events(directory, "token_revoked"), SCRIPTS.len() + 1);

    // A job whose token is for another region gets nothing, and learns why.
    let mut job = shell(directory, &["job.sh", "kubernetes.sh", "true"]);
    let token = issued(&parties, PLATFORMS[2], "https://us-east.id.example");
    place_job_token(&mut job, directory, &pages, &issuer, &token);
    let refused = job.output().unwrap();
    let said = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success() && said.contains("client_assertion_audience"), "{said}");
}

/// Puts the token of a job where each platform has it.
fn place_job_token(job: &mut Command, directory: &Path, pages: &Pages, issuer: &str, token: &str) {
    let question = "/token?api-version=2.0";
    pages.put(&format!("{question}&audience={issuer}"), &json!({ "value": token }));
    job.env("ACTIONS_ID_TOKEN_REQUEST_URL", pages.url(question));
    job.env("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "of the runner");
    job.env("EXEQUATUR_TOKEN", token);
    fs::write(directory.join(MOUNTED), token).unwrap();
    let svids = json!([{"svids": [{"svid": token}]}, {"bundles": {}}]);
    fs::write(directory.join("svids.json"), svids.to_string()).unwrap();
}

/// Replaces texts in some files of the page.
fn replace(directory: &Path, files: &[&str], replacements: &[(&str, String)]) {
    for path in files.iter().map(|file| directory.join(file)) {
        let text = fs::read_to_string(&path).unwrap();
        let replaced =
            replacements.iter().fold(text, |text, (shown, real)| text.replace(shown, real));
        fs::write(path, replaced).unwrap();
    }
}

/// Starts a Vault that keeps everything in memory, and a stand-in for the SPIRE agent's command.
fn start_vault(directory: &Path, address: &str) -> Process {
    let agent = directory.join("spire-agent");
    fs::write(&agent, "#!/bin/sh\ncat svids.json\n").unwrap();
    fs::set_permissions(&agent, fs::Permissions::from_mode(0o755)).unwrap();
    let mut command = Command::new(programs::vault());
    command.args(["server", "-dev", "-dev-no-store-token"]).current_dir(directory);
    command.arg(format!("-dev-root-token-id={ADMINISTRATOR}"));
    command.arg(format!("-dev-listen-address={address}"));
    let mut process = Process::start(&mut command, &directory.join("vault.log"));
    wait_until("Vault", || {
        process.require_running();
        TcpStream::connect(address).is_ok()
    });
    process
}

/// A script of the page, which finds `vault` and `spire-agent`.
fn shell(directory: &Path, arguments: &[&str]) -> Command {
    let vault = programs::vault();
    let path = format!("{}:{}", directory.display(), vault.parent().unwrap().display());
    let mut command = Command::new("sh");
    command.args(["-c", "PATH=\"$0:$PATH\"; export PATH; exec sh \"$@\"", &path]).args(arguments);
    command.current_dir(directory);
    command
}

/// The number of database roles that Vault made.
fn count_roles(database: &str) -> String {
    let query = "SELECT count(*) FROM pg_roles WHERE rolname LIKE 'v-jwt-%'";
    let mut psql = Command::new("psql");
    run_to_end(psql.args([database, "--tuples-only", "--no-align", "--command", query]))
        .trim()
        .to_owned()
}

/// The number of events of a kind in the region's audit log.
fn events(directory: &Path, kind: &str) -> usize {
    let mut show = Command::new(site::program());
    show.args(["audit", "show", "--last", "1000", "--output", "json", "--config", "region.toml"]);
    let shown: Value = serde_json::from_str(&run_to_end(show.current_dir(directory))).unwrap();
    let records = shown["records"].as_array().unwrap();
    records.iter().filter(|shown| shown["record"]["event"] == kind).count()
}
