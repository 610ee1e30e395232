//! A region whose configuration is in a repository: the workflow of `node/docs/operate/pipeline.md`, and the
//! commands on a machine whose file is old.

use std::{collections::BTreeMap, fs, process::Command};

use exequatur_lab::harness::{
    cli::{
        Answer, exequatur,
        region::{Region, SECOND_CLIENT, answers, document},
        running::{CLOSED, ORDERS, Running},
    },
    files::REGIONS,
    markdown::blocks,
    region::REGION,
    site,
    tokens::{NOW, global},
};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::{certificate::Authority, keys::Key};
use serde_json::json;

const PAGE: &str = include_str!("../../../../../node/docs/operate/pipeline.md");

/// A node that operators reach over TCP, and a checkout of its region file.
struct Pipeline {
    lab: Running,
    address: String,
    checkout: Region,
    /// The file with which the machine was installed.
    installed: String,
}

/// What the job `plan` has left.
struct Planned {
    answer: Answer,
    summary: String,
    id: String,
}

impl Pipeline {
    fn start() -> Self {
        let admin = free_port().unwrap();
        let installed = REGION.replace("[listen]", &format!("[listen]\nadmin = \"{admin}\""))
            + "\n[admin]\ntls = { certificate = \"server.pem\", private_key = \"server.key\" }\n\
               client_ca = \"ca.pem\"\n[roles]\n\"spiffe://test/viewer\" = \"viewer\"\n\
               \"spiffe://test/deployer\" = \"deployer\"\n";
        let machine = Region::with(&installed);
        let checkout = Region::with(&installed);
        let authority = Authority::new("operators");
        machine.file("ca.pem", &authority.pem);
        machine.file("next-ca.pem", &authority.pem);
        checkout.file("node-ca.pem", &authority.pem);
        authority.sign("localhost").write(&machine.path(""), "server");
        for role in ["viewer", "deployer"] {
            authority.sign(&format!("spiffe://test/{role}")).write(&machine.path(""), role);
        }
        let address = format!("localhost:{}", admin.port());
        Self { lab: Running::start_in(machine), address, checkout, installed }
    }

    fn commit(&self, text: &str) {
        self.checkout.file("region.toml", text);
    }

    /// Runs a command over TCP, with the region file of the checkout or with none.
    fn remote(&self, role: &str, has_checkout: bool, words: &[&str]) -> Answer {
        let file = |name: &str| self.lab.region.path(name).display().to_string();
        let config = if has_checkout { self.checkout.config() } else { file("none/region.toml") };
        let [certificate, key] = ["pem", "key"].map(|kind| file(&format!("{role}.{kind}")));
        let connection = ["--address", &self.address, "--ca", &file("ca.pem"), "--config", &config];
        exequatur(
            [words, &connection, &["--tls-certificate", &certificate, "--tls-key", &key]].concat(),
        )
    }

    /// Runs the step with this id as a runner does. `values` are those of the expressions in its `env`
    /// that are no secrets. Returns what it has written to the summary and as outputs too.
    fn step(&self, id: &str, values: &[(&str, &str)]) -> (Answer, [String; 2]) {
        let workflow =
            blocks(PAGE).into_iter().find(|block| block.language == "yaml").unwrap().lines;
        let step = workflow.iter().position(|line| line.trim() == format!("- id: {id}")).unwrap();
        let evaluate = |value: &str| {
            let Some(expression) = value.strip_prefix("${{ ") else { return value.to_owned() };
            let expression = expression.strip_suffix(" }}").unwrap();
            let Some(secret) = expression.strip_prefix("secrets.") else {
                return BTreeMap::from_iter(values.iter().copied())[expression].to_owned();
            };
            let file =
                secret.to_lowercase().replace("_certificate", ".pem").replace("_key", ".key");
            fs::read_to_string(self.lab.region.path(&file)).unwrap()
        };
        let variables =
            [below(&workflow, "env:"), below(&workflow[step..], "        env:")].concat();
        let variables = variables.iter().filter_map(|line| line.split_once(": "));

        let temporary = tempfile::tempdir().unwrap();
        let results = ["summary", "output"].map(|name| temporary.path().join(name));
        let programs = site::program().parent().unwrap().to_owned();
        let ended = Command::new("bash")
            .args(["-e", "-c", &below(&workflow[step..], "        run: |").join("\n")])
            .current_dir(self.checkout.path(""))
            .envs(variables.map(|(name, value)| (name, evaluate(value))))
            .env("ADDRESS", &self.address)
            .env("PATH", format!("{}:/usr/bin:/bin", programs.display()))
            .env("GITHUB_SHA", "0123abc")
            .env("GITHUB_WORKSPACE", self.checkout.path(""))
            .env("GITHUB_STEP_SUMMARY", &results[0])
            .env("GITHUB_OUTPUT", &results[1])
            .env("RUNNER_TEMP", temporary.path())
            .output()
            .unwrap();
        let [out, err] =
            [ended.stdout, ended.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        let results = results.map(|path| fs::read_to_string(path).unwrap_or_default());
        (Answer { code: ended.status.code(), out, err }, results)
    }

    fn plan(&self) -> Planned {
        let (answer, [summary, output]) = self.step("plan", &[]);
        let id = output
            .trim()
            .strip_prefix("id=")
            .unwrap_or_else(|| panic!("{}{}", answer.out, answer.err));
        Planned { id: id.to_owned(), answer, summary }
    }

    fn apply(&self, planned: &Planned, overwrite: bool) -> Answer {
        assert_eq!((planned.answer.code, planned.id.len()), (Some(0), 64), "{}", planned.summary);
        let values = [
            ("needs.plan.outputs.id", planned.id.as_str()),
            ("inputs.overwrite && 'yes' || ''", if overwrite { "yes" } else { "" }),
        ];
        self.step("apply", &values).0
    }

    /// Commits a file, and lets the workflow put it in force.
    fn deploy(&self, text: &str) {
        self.commit(text);
        self.apply(&self.plan(), false).done();
    }
}

/// Returns the lines of YAML below the first one that equals `key`, without their indentation.
fn below<'a>(lines: &[&'a str], key: &str) -> Vec<&'a str> {
    let indentation = " ".repeat(key.len() - key.trim_start().len() + 2);
    let rest = lines.iter().skip_while(|line| **line != key).skip(1);
    let found: Vec<&str> = rest
        .map_while(|line| line.strip_prefix(&indentation).or(line.is_empty().then_some("")))
        .collect();
    assert!(!found.is_empty(), "the workflow has no `{key}`");
    found
}

#[test]
fn the_workflow_applies_the_reviewed_plan_and_undoes_no_rollback() {
    let pipeline = Pipeline::start();
    let lab = &pipeline.lab;
    let unchanged = pipeline.plan();
    assert_eq!((unchanged.answer.code, unchanged.id.as_str()), (Some(0), ""));
    assert!(unchanged.summary.contains("no change of revision 1"), "{}", unchanged.summary);

    let mistake = format!("{}{CLOSED}", pipeline.installed);
    pipeline.commit(&mistake);
    let reviewed = pipeline.plan();
    assert!(reviewed.summary.contains("condition[\"closed\"]"), "{}", reviewed.summary);
    let options = format!("--address {} --ignore-setting listen.peer,", pipeline.address);
    assert!(reviewed.summary.contains(&options), "{}", reviewed.summary);
    pipeline.commit(&format!("{mistake}{SECOND_CLIENT}"));
    assert!(pipeline.apply(&reviewed, false).failed(3).contains("plan again"));
    pipeline.commit(&mistake);
    assert!(pipeline.apply(&reviewed, false).done().contains("revision 2 is in force"));
    let history = lab.run(&["config", "history"]).done();
    assert!(
        history.contains("spiffe://test/deployer") && history.contains("(commit 0123abc)"),
        "{history}"
    );

    pipeline.remote("deployer", false, &["config", "rollback", "--reason", "no logins"]).done();
    let again = pipeline.plan();
    assert!(again.summary.contains("undoes the rollback of revision 3"), "{}", again.summary);
    assert!(pipeline.apply(&again, false).failed(3).contains("would undo the rollback"));
    pipeline.commit(&format!("{mistake}{SECOND_CLIENT}"));
    let unrelated = pipeline.plan().summary;
    assert!(unrelated.contains("warning: revision 3 is a rollback (no logins)"), "{unrelated}");
    assert_eq!(lab.revision(), 3);
    pipeline.commit(&mistake);
    assert!(pipeline.apply(&again, true).done().contains("revision 4 is in force"));

    pipeline.commit(&pipeline.installed);
    let revert = pipeline.plan();
    assert!(pipeline.apply(&revert, false).failed(3).contains("was made from other files"));
    assert!(pipeline.apply(&revert, true).done().contains("revision 5 is in force"));
}

#[test]
fn machine_settings_fail_the_workflow_until_the_machine_has_them() {
    let mut pipeline = Pipeline::start();
    let changed = pipeline.installed.replace("\"ca.pem\"", "\"next-ca.pem\"");
    pipeline.commit(&changed);
    let planned = pipeline.plan();
    assert!(
        planned.answer.failed(4).contains("in force: admin.client_ca\n"),
        "{}",
        planned.answer.err
    );
    let summary = &planned.summary;
    assert!(summary.contains("next-ca.pem") && !summary.contains("no change"), "{summary}");
    let applied = pipeline.remote("deployer", true, &["apply", "--yes"]);
    assert!(applied.failed(4).contains("admin.client_ca") && !applied.out.contains("no change"));

    // The rules go ahead, and a revision with the new text does not hide the difference.
    pipeline.commit(&format!("{changed}{CLOSED}"));
    let applied = pipeline.apply(&pipeline.plan(), false);
    assert!(
        applied.failed(4).contains("admin.client_ca")
            && applied.out.contains("revision 2 is in force")
    );
    pipeline.plan().answer.failed(4);

    pipeline.lab.write(&changed);
    pipeline.lab.wait_for_status("have machine settings that need a restart");
    pipeline.lab.restart(&[]);
    answers(&mut pipeline.lab.node);
    pipeline.plan().answer.done();

    let own_address = changed.replace("[listen]", "[listen]\npeer = \"192.0.2.1:8445\"");
    pipeline.commit(&format!("{own_address}{CLOSED}"));
    let planned = pipeline.plan();
    assert!(planned.answer.done().contains("are ignored: listen.peer"));
    pipeline.remote("viewer", true, &["plan"]).failed(4);
    let misspelt = pipeline.remote("viewer", true, &["plan", "--ignore-setting", "client"]);
    assert!(misspelt.failed(1).contains("no machine setting"));
}

#[test]
fn commands_use_the_revision_in_force_and_old_files_raise_no_warning() {
    let pipeline = Pipeline::start();
    let lab = &pipeline.lab;
    let service = "\n[[resource]]\nid = \"https://api.eu.example/new\"\nalgorithm = \"RS256\"\n";
    // The node accepts this service only once `init` has made a key with its algorithm.
    let next = lab.region.file("next.toml", &format!("{}{service}", pipeline.installed));
    exequatur(["init", "--config", &next, "--state", lab.region.path("state").to_str().unwrap()])
        .done();
    let client = SECOND_CLIENT.replace("AAAAAAAAAAAAAAAAAAAAAA:", "BAAAAAAAAAAAAAAAAAAAAA:");
    pipeline
        .deploy(&format!("{}{service}{client}provider_ids = [\"gateway\"]\n", pipeline.installed));

    let token =
        lab.region.file("token.txt", &Key::ec().sign_jwt(&json!({"typ": "JWT"}), &global()));
    let try_token = ["config", "try", &token, "--at", NOW, "--client", "orders-batch"];
    let commands: [(&[&str], &str); 5] = [
        (&try_token, "orders-batch"),
        (&["config", "export", "resource", "https://api.eu.example/new"], "/new"),
        (&["config", "export"], "\"eu-central\""),
        (&["config", "schema", "conditions"], "orders-batch"),
        (&["region", "flows"], "rules of revision 2, which is in force"),
    ];
    for (words, expected) in commands {
        for answer in [lab.run(words), pipeline.remote("viewer", false, words)] {
            assert!(answer.err.contains("using revision 2"), "{words:?}: {}", answer.err);
            assert!(answer.done().contains(expected), "{words:?}");
        }
    }
    let from_file = lab.run(&[&try_token[..], &["--from-file"]].concat());
    assert!(
        from_file.failed(1).contains("not a client") && from_file.err.contains("using the file")
    );
    let crossing =
        ["config", "explain", "--subject-token", &token, "--from", "us-east", "--to", "eu-central"];
    let crossing = pipeline.remote("viewer", false, &crossing);
    assert!(
        crossing.failed(1).contains("rules of `eu-central`, not of `us-east`"),
        "{}",
        crossing.err
    );
    // Only the revision has a service with this algorithm.
    assert!(lab.run(&["keys", "rotate", "access_token_rs256"]).out.contains("made "));

    let status = lab.json(&["status"]);
    assert_eq!(status["configuration"]["other_files"], json!({}), "{status}");
    assert!(!status["next"].to_string().contains("plan"), "{status}");
    let plan = lab.run(&["plan"]).done();
    assert!(
        plan.contains("refuses this plan") && !plan.contains("exequatur apply --plan"),
        "{plan}"
    );
}

#[test]
fn printed_edits_pass_the_check_and_work_after_the_workflow() {
    let pipeline = Pipeline::start();
    let lab = &pipeline.lab;
    let print = |words: &[&str]| {
        let printed =
            pipeline.remote("deployer", false, &[words, &["--print", "--output", "json"]].concat());
        assert_eq!(printed.code, Some(0), "{}", printed.err);
        let printed = printed.json();
        ["client_secret", "lines"].map(|name| printed[name].as_str().unwrap_or_default().to_owned())
    };
    let add = [
        "config",
        "add-client",
        "billing",
        "--grant",
        "client-credentials",
        "--scope",
        "orders:read",
    ];
    let [old, lines] = print(&[&add[..], &["--resource", "orders"]].concat());
    assert_eq!(lab.revision(), 1);
    let mut text = format!("{}\n{lines}", pipeline.installed);
    pipeline.deploy(&text);
    assert_eq!(lab.token("billing", &old).status, 200);

    let mut rotate = |more: &[&str]| {
        let [secret, lines] = print(&[&["config", "rotate-secret", "billing"], more].concat());
        let start = text.rfind("secret_sha256 = ").unwrap();
        let end = start + text.split_at(start).1.find(']').unwrap();
        text.replace_range(start..=end, lines.lines().last().unwrap());
        pipeline.deploy(&text);
        secret
    };
    let new = rotate(&[]);
    assert_eq!([&old, &new].map(|secret| lab.token("billing", secret).status), [200, 200]);
    rotate(&["--finish", "--unused-for", "0s"]);
    assert_eq!([&old, &new].map(|secret| lab.token("billing", secret).status), [401, 200]);

    let unknown = ["config", "add-client", "other", "--resource", "nothing", "--print"];
    assert_eq!(pipeline.remote("viewer", false, &unknown).out, "");
}

#[test]
fn a_rotation_in_a_file_is_finished_only_while_it_is_in_force() {
    let pipeline = Pipeline::start();
    let edit = |words: &[&str]| {
        let words = [&["config"], words, &["--print", "--from-file", "--output", "json"]].concat();
        pipeline.remote("deployer", true, &words)
    };
    let edited = |words: &[&str]| {
        let printed = edit(words);
        assert_eq!(printed.code, Some(0), "{}", printed.err);
        printed.json()["text"].as_str().unwrap().to_owned()
    };
    pipeline.commit(&pipeline.installed);
    pipeline.deploy(&edited(&["add-client", "billing", "--resource", ORDERS]));
    let with_both = edited(&["rotate-secret", "billing"]);
    let finish = ["rotate-secret", "billing", "--finish"];

    pipeline.commit(&with_both);
    let early = edit(&finish);
    assert!(early.code != Some(0) && early.err.contains("has other secrets"), "{}", early.err);

    pipeline.deploy(&with_both);
    assert_ne!(edited(&finish), with_both);
}

#[test]
fn an_edit_changes_the_revision_in_force_and_only_files_that_equal_it() {
    let pipeline = Pipeline::start();
    let lab = &pipeline.lab;
    let open = CLOSED.replace("> 0", "> 7");
    pipeline.deploy(&format!("{}{open}", pipeline.installed));
    let checkout = || fs::read_to_string(pipeline.checkout.path("region.toml")).unwrap();
    let add = |id| ["config", "add-client", id, "--resource", ORDERS];

    assert!(pipeline.remote("deployer", true, &add("first")).done().contains("commit the change"));
    assert!(checkout().contains("id = \"first\""));
    let secret = lab.add_client("second");
    assert_eq!(lab.token("second", &secret).status, 200);
    for (id, has_checkout) in [("third", true), ("fourth", false)] {
        let said = pipeline.remote("deployer", has_checkout, &add(id)).done();
        assert!(said.contains("no file was changed") && said.contains("[[client]]"), "{said}");
    }
    assert!(!checkout().contains("third") && lab.text() == pipeline.installed);
    let in_force = lab.run(&["config", "show"]).done();
    for part in [open.trim(), "first", "second", "third", "fourth"] {
        assert!(in_force.contains(part), "{part}\n{in_force}");
    }
}

#[test]
fn register_and_check_name_a_service_that_gets_the_providers_ids() {
    let region = |keys: &str| {
        Region::with(&REGION.replace("[[resource]]", &format!("[[resource]]\n{keys}")))
    };
    let register = |keys: &str| region(keys).run(&["region", "flows"]).out;
    let until = |day: &str| format!("sector = 'orders'\nprovider_subject_until = {day}");
    assert!(!register("").contains("the provider's ids"));
    assert!(
        register("subject = 'provider'").contains("global | `sub` | every holder of a token |")
    );
    assert!(register(&until("2020-01-31")).contains("| `provider_sub`, until 2020-01-31 |"));
    for (day, code, text) in
        [("2020-01-31", 0, "since the end of 2020-01-31"), ("9999-12-31", 1, "two years ahead")]
    {
        let checked = region(&until(day)).run(&["config", "check"]);
        let said = format!("{}{}", checked.out, checked.err);
        assert!(checked.code == Some(code) && said.contains(text), "{said}");
    }
}

#[test]
fn a_comparison_of_files_refuses_other_ids_for_a_service() {
    let keeping = REGION.replace("[[resource]]", "[[resource]]\nsubject = 'provider'");
    let renamed = keeping.replace("[[provider]]", "[[provider]]\nprofile.subject = ['/email']");
    let old = Region::with(&keeping);
    let refused = Region::with(&renamed).run(&["plan", "--from", &old.config()]);
    assert!(refused.code == Some(3) && refused.err.contains("another person's"), "{}", refused.err);
}

#[test]
fn a_checkout_without_the_document_leaves_out_no_stand_in_silently() {
    let alone = Region::new().run(&["config", "export"]);
    assert!(alone.failed(0).contains("warning: the result has only this region"), "{}", alone.err);

    let named = format!("[region]\n{}", REGIONS[0].stand_in_line(REGIONS[1]));
    let region = Region::with(&REGION.replace("[region]", &named));
    // Clients keep one address, so their file is complete without the stand-in.
    let exported = region.run(&["config", "export"]);
    assert!(
        !exported.failed(0).is_empty() && !exported.out.contains("us-east"),
        "{}",
        exported.out
    );
    // The balancer's is not.
    let balancer = region.run(&["config", "export", "haproxy", "--machine", "127.0.0.1"]);
    assert!(balancer.failed(1).contains("names the stand-in `us-east`"), "{}", balancer.out);
    let register = region.run(&["region", "flows"]).done();
    for part in ["| stand-in | us-east | US |", "Unknown without the federation document"] {
        assert!(register.contains(part), "{part}: {register}");
    }
    let added = region.run(&["config", "add-client", "billing", "--resource", "orders", "--print"]);
    assert!(added.done().contains(ORDERS));
    let federation = region.file("document.json", &document());
    assert!(
        region.run(&["config", "export", "--federation", &federation]).done().contains("us-east")
    );
}
