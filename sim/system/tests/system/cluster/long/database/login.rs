//! How nodes reach a server and log in: addresses, certificates, and users that change.

use std::{
    fs,
    net::TcpListener,
    os::unix::fs::{MetadataExt as _, chown},
    process::Command,
};

use exequatur_lab::{
    harness::{
        process::{Process, run_to_end},
        programs,
    },
    postgres::PostgresServer,
};
use exequatur_platform::{net::loopback::free_port, private_file::Replacement};
use exequatur_testkit::{certificate::Authority, wait::wait_until};
use serde_json::Value;
use tempfile::TempDir;

use super::machines::{Machines, set};

const PAGE: &str = include_str!("../../../../../../../node/docs/reference/node-settings.md");

#[test]
fn each_host_and_each_address_of_a_name_is_tried_and_proves_its_own_name() {
    let server = PostgresServer::start_primary().unwrap();
    let mut machines = Machines::start(&server.url(), 1);
    machines.wait_for_first_anchor();
    machines.world.lab.stop(0);
    let authority = Authority::new("db");
    let data = server.data();
    let port = server.address().port();
    authority.sign("db.example").write(&data, "tls");
    chown(data.join("tls.key"), Some(data.metadata().unwrap().uid()), None).unwrap();
    set(&server, "ssl_cert_file = 'tls.pem'");
    set(&server, "ssl_key_file = 'tls.key'");
    set(&server, "ssl = on");
    set(&server, "listen_addresses = '127.0.0.3'");
    set(&server, "unix_socket_directories = '/tmp'");
    server.stop().unwrap();
    server.start().unwrap();
    // The first address of the name accepts connections, and says nothing.
    let _silent = TcpListener::bind(("127.0.0.2", port)).unwrap();

    let site = &machines.world.lab.sites[0];
    fs::write(site.path("ca.pem"), &authority.pem).unwrap();
    let hosts = "127.0.0.2 db.example silent.example\n127.0.0.3 db.example other.example\n";
    fs::write(site.path("hosts"), hosts).unwrap();
    let url = |hosts: &str, more: &str| {
        let ca = site.path("ca.pem").display().to_string();
        format!("postgres://exequatur@{hosts}/postgres?port={port}&sslrootcert={ca}{more}")
    };
    for (url, error) in [
        (url("db.example", ""), ""),
        (url("other.example,db.example", ""), ""),
        (url("[::1],%2Ftmp", ""), ""),
        (url("other.example", ""), "no trusted TLS connection to `other.example:"),
        (url("other.example", "&hostaddr=127.0.0.3&sslmode=verify-full"), "no trusted TLS"),
        (url("silent.example", "&connect_timeout=1"), "cannot be reached: no answer in time"),
    ] {
        site.set_store(&url);
        let verify = site.command(&["audit", "verify"]);
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", "mount --bind hosts /etc/hosts && exec \"$@\"", "sh"]);
        command.arg(verify.get_program()).args(verify.get_args()).current_dir(site.directory());
        let output = command.output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() == error.is_empty() && said.contains(error),
            "{url}: {said}"
        );
    }
    site.set_store(&url("db.example", "&hostaddr=127.0.0.3&sslmode=verify-full"));
    machines.world.lab.start(0);
    machines.all_issue("the start");
}

/// A Vault that keeps everything in memory.
struct Vault {
    _process: Process,
    address: String,
    directory: TempDir,
}

impl Vault {
    /// Starts it with the role of the documentation.
    fn start(server: &PostgresServer) -> Self {
        let address = free_port().unwrap().to_string();
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new(programs::vault());
        command.args(["server", "-dev", "-dev-no-store-token", "-dev-root-token-id=root"]);
        command.arg(format!("-dev-listen-address={address}")).current_dir(&directory);
        let mut process = Process::start(&mut command, &directory.path().join("log"));
        process.wait_for_line("Development mode should NOT be used");
        let vault = Self { _process: process, address, directory };
        vault.run("vault secrets enable database");
        vault.run(&format!(
            "vault write database/config/region plugin_name=postgresql-database-plugin \
             allowed_roles=node connection_url={}",
            server.url()
        ));
        let (_, role) = PAGE.split_once("vault write database/roles/node").unwrap();
        vault.run(&format!("vault write database/roles/node{}", role.split_once("```").unwrap().0));
        vault
    }

    fn run(&self, script: &str) -> String {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("vault() {{ \"$0\" \"$@\"; }}; {script}")]);
        shell.arg(programs::vault()).current_dir(&self.directory).env("VAULT_TOKEN", "root");
        run_to_end(shell.env("VAULT_ADDR", format!("http://{}", self.address)))
    }

    /// Writes the user and the password of a new lease to files. Returns the lease and the user.
    fn lease(&self) -> [String; 2] {
        let lease: Value =
            serde_json::from_str(&self.run("vault read -format=json database/creds/node")).unwrap();
        for name in ["username", "password"] {
            let file = Replacement::begin(&self.directory.path().join(name)).unwrap();
            file.commit(lease["data"][name].as_str().unwrap().as_bytes()).unwrap();
        }
        [&lease["lease_id"], &lease["data"]["username"]].map(|text| text.as_str().unwrap().into())
    }

    fn revoke(&self, lease: &str) {
        self.run(&format!("vault lease revoke -sync {lease}"));
    }
}

/// What `make interop` runs.
mod interop {
    use super::*;

    #[test]
    fn a_node_follows_the_dynamic_roles_of_vault() {
        let server = PostgresServer::start_primary().unwrap();
        server
            .query("CREATE ROLE region_owner; ALTER DATABASE postgres OWNER TO region_owner")
            .unwrap();
        let rules =
            "host all exequatur 127.0.0.0/8 trust\nhost all all 127.0.0.0/8 scram-sha-256\n";
        fs::write(server.data().join("pg_hba.conf"), rules).unwrap();
        server.query("SELECT pg_reload_conf()").unwrap();
        let vault = Vault::start(&server);
        let [first, _] = vault.lease();
        // The lab writes the text between the quotes of `url`.
        let address = server.address();
        let files = vault.directory.path().display();
        let store = format!(
            "postgres://{address}/postgres\"\nuser_file = \"{files}/username\"\n\
             password_file = \"{files}/password"
        );
        let mut machines = Machines::start(&store, 1);

        // The node changes to the next user while the first one is still valid.
        let [second, user] = vault.lease();
        let writing = format!(
            "SELECT count(*) > 0 FROM pg_stat_activity WHERE usename = '{user}' AND query LIKE '%append_1%'"
        );
        wait_until("a record of the next user", || {
            machines.issued.push(machines.world.exchange(0, "ada"));
            server.query(&writing).unwrap() == "t"
        });
        vault.revoke(&first);
        machines.all_issue("the end of the first lease");

        // A lease ends before the files have the next one.
        vault.revoke(&second);
        machines.all_refuse("the region's database refuses the login");
        vault.lease();
        machines.all_issue("the third lease");
        machines.wait_for_locks(&server);
        machines.finish(&server);
    }
}
