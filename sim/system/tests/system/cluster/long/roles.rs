//! Operators on a laptop, with the certificates of the guide, and a region of three machines.

use std::fs;

use exequatur_admin_api::{
    AdminClient, AdminError, CallError, Cause, OperatorCredentials, OperatorEndpoint,
};
use exequatur_lab::{
    cluster::wait_until,
    harness::site::{CommandOutput, Site},
    postgres::PostgresServer,
};
use exequatur_platform::net::loopback::free_port;
use exequatur_server::admin::status::GetOperator;

use super::super::revocation::World;

const GUIDE: &str = include_str!("../../../../../../node/docs/operate/roles.md");
const ON_CALL: &str = "\"spiffe://example/operator/on-call\"   = [\"responder\", \"auditor\"]\n";
const FIRST_ROLES: &str = "[roles]\n\"spiffe://example/operator/lead\" = \"admin\"\n\
                           \"spiffe://example/operator/former\" = \"admin\"\n";
const SERVICE: &str = "\n[[resource]]\nid = \"https://api.example/mistake\"\nscopes = [\"read\"]\n";

/// Returns the blocks of the guide in a language, without the indentation of their lists.
fn blocks(language: &str) -> Vec<String> {
    let text = GUIDE.replace("\n   ", "\n");
    let opening = format!("```{language}\n");
    text.split(&opening).skip(1).map(|rest| rest.split_once("```").unwrap().0.to_owned()).collect()
}

/// A directory with the operators' files, and without a node.
struct Laptop {
    site: Site,
    /// The ports of the machines.
    ports: [u16; 3],
}

impl Laptop {
    fn issue_certificates(&self) {
        let [authority, server, request, issue] = blocks("sh").try_into().unwrap();
        self.site
            .shell(&format!(
                "set -e; PATH=/usr/bin:/bin\n{authority}{}",
                server.replace("eu1.example", "localhost")
            ))
            .done();
        for name in ["lead", "pipeline", "on-call", "former"] {
            self.site
                .shell(
                    &format!("set -e; PATH=/usr/bin:/bin\n{request}{issue}")
                        .replace("on-call", name),
                )
                .done();
        }
    }

    fn run(&self, who: &str, machine: usize, words: &str) -> CommandOutput {
        let port = self.ports[machine];
        let line = format!(
            "{words} --address localhost:{port} --tls-certificate {who}.pem --tls-key {who}.key \
             --ca operators-ca.pem"
        );
        self.site.exequatur(&line.split(' ').collect::<Vec<_>>())
    }

    fn apply(&self, who: &str, text: &str) -> CommandOutput {
        fs::write(self.site.path("region.toml"), text).unwrap();
        // These machines share one host, so each has its own addresses.
        let own = "listen.admin,listen.operations,listen.peer,listen.public";
        self.run(who, 0, &format!("apply --yes --overwrite --ignore-setting {own}"))
    }

    async fn connect(&self, who: &str, machine: usize) -> AdminClient {
        let credentials = OperatorCredentials {
            certificate: self.site.path(&format!("{who}.pem")),
            private_key: self.site.path(&format!("{who}.key")),
            ca: self.site.path("operators-ca.pem"),
        };
        let address = format!("localhost:{}", self.ports[machine]);
        AdminClient::connect(&OperatorEndpoint::Tcp { address, credentials }, None).await.unwrap()
    }
}

#[test]
fn an_apply_removes_an_operator_on_all_machines_and_from_open_connections() {
    let server = PostgresServer::start_primary().unwrap();
    let mut world = World::single_region(&server.url());
    let directory = tempfile::tempdir().unwrap();
    let laptop = Laptop {
        site: Site::new(directory.path(), world.lab.sites[0].node.file.clone()),
        ports: [(); 3].map(|()| free_port().unwrap().port()),
    };
    laptop.issue_certificates();
    let [settings, roles] = blocks("toml").try_into().unwrap();
    let admin = format!("\n[admin]{}{FIRST_ROLES}", settings.split_once("[admin]").unwrap().1);
    world.lab.grow(&server.url(), 3, |lab, machine| {
        for file in ["admin.pem", "admin.key", "operators-ca.pem"] {
            fs::copy(laptop.site.path(file), lab.sites[machine].path(file)).unwrap();
        }
        let listen = format!("[listen]\nadmin = \"127.0.0.1:{}\"", laptop.ports[machine]);
        lab.edit(machine, |text| text.replace("[listen]", &listen) + &admin);
    });
    let first = fs::read_to_string(world.lab.sites[0].path("region.toml")).unwrap();
    let without_roles = first.replace(FIRST_ROLES, "");
    let with_roles = format!("{without_roles}\n{roles}");
    let has_role = |who: &str, machine| laptop.run(who, machine, "config history").code == Some(0);
    let machines_for = |who: &str| (0..3).filter(|machine| has_role(who, *machine)).count();

    assert_eq!([machines_for("former"), machines_for("on-call")], [3, 0]);
    let said = laptop.apply("lead", &with_roles).done();
    assert!(said.contains("on-call` has the role `responder`"), "{said}");
    assert!(said.contains("in force on 3 of 3"), "{said}");
    assert_eq!([machines_for("former"), machines_for("on-call")], [0, 3]);

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let open = [0, 1, 2].map(|machine| runtime.block_on(laptop.connect("on-call", machine)));
    let ask = |client: &AdminClient| runtime.block_on(client.send(&GetOperator {}));
    let removed = with_roles.replace(ON_CALL, "") + SERVICE;
    assert!(laptop.apply("pipeline", &removed).refused(3).contains("needs the role `admin`"));
    assert!(open.iter().all(|client| ask(client).is_ok()));
    laptop.apply("lead", &removed).done();
    for client in &open {
        let refusal = ask(client).unwrap_err();
        assert!(
            matches!(refusal, CallError::Node(AdminError { cause: Cause::NoRole, .. })),
            "{refusal}"
        );
    }

    assert!(
        laptop.run("pipeline", 1, "config rollback").done().contains("keeps the roles in force")
    );
    let without_admin = removed.replace("= \"admin\"", "= \"viewer\"");
    assert!(laptop.apply("lead", &without_admin).refused(3).contains("leaves no operator"));
    assert!(laptop.apply("lead", &without_roles).refused(3).contains("these files do not"));
    // The machine's own file still has the first list.
    world.lab.stop(2);
    world.lab.start(2);
    world.lab.settle();
    for machine in 0..3 {
        let found = ["lead", "on-call", "former"].map(|who| has_role(who, machine));
        assert_eq!(found, [true, false, false], "machine {machine}");
    }

    let issued = world.exchange(0, "ada");
    server.crash().unwrap();
    fs::write(laptop.site.path("value"), "ada").unwrap();
    let revoke = "revoke subject --provider global --from value";
    assert!(laptop.run("on-call", 2, revoke).refused(3).contains("has no role"));
    let said = laptop.run("lead", 2, revoke);
    assert!(matches!(said.code, Some(0 | 4)), "{said:?}");
    wait_until("the revocation", || !world.is_active(0, &issued));
}
