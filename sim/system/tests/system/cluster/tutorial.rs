//! Follows `node/docs/operate/three-regions.md` as a reader does, and counts what the reader has to do.
//!
//! A `shell-session` block has commands, each after the prompt of its terminal, and parts of their
//! output. A `diff` block edits a file, and any other block with a file's name in its first line is
//! saved. Only the loopback address differs from the page, so that its ports are free.

use std::{
    collections::BTreeMap,
    env, fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
};

use exequatur_dev::kit::{Output, output};
use exequatur_lab::{
    built,
    cluster::http::exchange_of,
    harness::{
        files::loopback_host,
        markdown::{Block, blocks, matches},
        process::{Process, require},
        repository::root,
    },
    load::{SHORT_PAUSE, Threads, request::encode_form},
};
use exequatur_testkit::{
    http::{FORM, HttpRequest, basic},
    wait::retry,
};
use serde::Serialize;
use serde_json::Value;
use tempfile::TempDir;

/// The client of the first region, and its secret.
pub(super) const CREDENTIALS: (&str, &str) =
    ("gateway", "9WMp2AY4kcgBI4jmFpJfOyT1gFQgi3rpwdaznBfq5rr");
/// The ports of the provider, and of the first region's balancer.
const PROVIDER: u16 = 8400;
pub(super) const HOME: u16 = 8410;
/// The names in the page's prompts.
const TERMINALS: [&str; 3] = ["eu", "us", "west"];

/// What a reader does from one running region on.
#[derive(Debug, Default, Serialize)]
pub(super) struct Effort {
    /// The commands `exequatur`, each once.
    commands: usize,
    /// The further runs of these, because a node was not ready at once.
    repeated_commands: usize,
    /// The files that a region reads from another region's directory, and that a real one must copy.
    copied_files: usize,
    restarts: usize,
    /// The lines with `+`.
    edited_lines: usize,
    /// The exchanges of a client of the first region until the drill begins.
    requests: usize,
    failed_requests: usize,
}

/// A reader's machine.
pub(super) struct Tutorial {
    /// The commands in the background: a node by its directory, and a command of `exequatur-dev` by its
    /// name below that. They end before their files go.
    pub(super) jobs: BTreeMap<PathBuf, Process>,
    /// The keys of each terminal's `jobs` in the order of their start, by which a shell numbers them.
    started: BTreeMap<String, Vec<PathBuf>>,
    pub(super) effort: Effort,
    pub(super) host: Ipv4Addr,
    page: String,
    /// All that commands have printed.
    printed: String,
    directory: TempDir,
}

/// Does what `client.sh` does.
pub(super) fn exchange(host: Ipv4Addr) -> Result<String, String> {
    let send = |request: HttpRequest, port| {
        request.try_send(SocketAddr::from((host, port))).map_err(|error| error.to_string())
    };
    let post = |path: &str, form: &[(&str, &str)]| {
        let body = encode_form(form);
        HttpRequest {
            body: body.into(),
            ..HttpRequest::new("POST", path).header("Content-Type", FORM)
        }
    };
    let global = send(post("/realms/global/mint", &[("region", "eu")]), PROVIDER)?.body;
    let request = post("/token", &[&exchange_of(&global)[..], &[("audience", "orders")]].concat());
    let answer = send(request.header("Authorization", &basic(CREDENTIALS.0, CREDENTIALS.1)), HOME)?;
    answer.json["access_token"].as_str().map(str::to_owned).ok_or(answer.body)
}

impl Tutorial {
    /// Follows the page until the drill. Returns the requests that have failed.
    pub(super) fn set_up() -> (Self, Vec<String>) {
        let host = loopback_host(0);
        let page = root().join("node/docs/operate/three-regions.md");
        let mut tutorial = Self {
            jobs: BTreeMap::new(),
            started: BTreeMap::new(),
            effort: Effort::default(),
            host,
            page: fs::read_to_string(page).unwrap().replace("127.0.0.1", &host.to_string()),
            printed: String::new(),
            directory: tempfile::Builder::new().prefix("exq").tempdir().unwrap(),
        };
        tutorial.follow("Start one region");
        tutorial.effort = Effort::default();

        let client = Threads::start(SHORT_PAUSE, move || exchange(host));
        tutorial.follow("Add two regions");
        // A reader edits the file for longer than the first region needs to apply the last approval.
        retry("the third region", || {
            let document = tutorial.run("eu", "exequatur config show --federation").out;
            if document.contains("eu-west") { Ok(()) } else { Err(document) }
        });
        tutorial.follow("Open a border and name a stand-in");
        let results = client.stop();
        tutorial.effort.requests = results.len();
        let failures: Vec<String> = results.into_iter().filter_map(Result::err).collect();
        tutorial.effort.failed_requests = failures.len();
        (tutorial, failures)
    }

    /// Follows the page through the drill, and returns the report.
    pub(super) fn run_drill(&mut self) -> Value {
        self.follow("Run a drill");
        for (directory, job) in &mut self.jobs {
            job.require_running();
            let log = fs::read_to_string(directory.join("node.log")).unwrap_or_default();
            self.effort.restarts += log.matches(" serving ").count().saturating_sub(1);
        }
        assert!(self.path("eu/report/report.html").exists());
        serde_json::from_slice(&fs::read(self.path("eu/report/report.json")).unwrap()).unwrap()
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn follow(&mut self, heading: &str) {
        let page = self.page.clone();
        let section = page.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
        for Block { language, lines, .. } in blocks(section) {
            let file = lines[0].strip_prefix("# ").map(|name| self.path(name));
            match language {
                "shell-session" => {
                    let session = lines.join("\n").replace("\\\n", "");
                    let lines: Vec<&str> = session.lines().collect();
                    for part in lines.chunk_by(|_, next| !next.contains("$ ")) {
                        let (terminal, line) = part[0].split_once("$ ").unwrap();
                        assert!(TERMINALS.contains(&terminal), "unknown prompt: {}", part[0]);
                        self.enter(terminal, line, &part[1..]);
                    }
                }
                "diff" => self.effort.edited_lines += edit(&file.unwrap(), &lines[1..]),
                _ => fs::write(file.unwrap(), lines.join("\n") + "\n").unwrap(),
            }
        }
    }

    /// Returns a shell with the directory and the variables that the terminal's last command has left.
    fn shell(&self, terminal: &str, line: &str) -> Command {
        // The optimised build has no `exequatur-dev`, so both programs come from that of the tests.
        let programs = built::directory().unwrap();
        let file = self.path(&format!("{terminal}.shell"));
        let mut shell = Command::new("bash");
        let state = fs::read_to_string(&file).unwrap_or_default();
        let keep = format!("{{ export -p; echo \"cd $PWD\"; }} > {}", file.display());
        shell.args(["-c", &format!("{state}set -a; {line}; code=$?; {keep}; exit $code")]);
        let path = env::var_os("PATH").unwrap();
        shell.env("PATH", format!("{}:{}", programs.display(), path.display()));
        shell.current_dir(&self.directory);
        shell
    }

    fn run(&self, terminal: &str, line: &str) -> Output {
        require(output(&mut self.shell(terminal, line)))
    }

    /// Replaces what the reader copies from earlier output, and the answer to a question.
    fn complete(&self, line: &str) -> String {
        let word_after = |text: &str| {
            let (_, rest) = self.printed.split_once(text).unwrap_or_default();
            rest.split_whitespace().next().unwrap_or_default()
        };
        let region = line.split_whitespace().nth(2).unwrap_or_default();
        let asks = ["exequatur apply", "exequatur approve"]
            .iter()
            .any(|command| line.starts_with(command));
        line.replace("FINGERPRINT", word_after(&format!("fingerprint of {region}:")))
            .replace("SECRET", word_after("it is shown only once:"))
            + if asks { " --yes" } else { "" }
    }

    fn enter(&mut self, terminal: &str, line: &str, shown: &[&str]) {
        let is_counted = line.starts_with("exequatur ");
        let line = self.complete(line);
        self.effort.commands += usize::from(is_counted);
        self.effort.copied_files += usize::from(line.contains("--invite ../"));
        if let Some(number) = line.strip_prefix("kill -KILL %") {
            let directory = &self.started[terminal][number.parse::<usize>().unwrap() - 1];
            drop(self.jobs.remove(directory).unwrap());
            return;
        }
        if let Some(line) = line.strip_suffix(" &") {
            let directory = PathBuf::from(self.run(terminal, "pwd").out.trim());
            let tool = line.strip_prefix("exequatur-dev ").and_then(|rest| rest.split(' ').next());
            let key = tool.map_or_else(|| directory.clone(), |name| directory.join(name));
            let log = directory.join(format!("{}.log", tool.unwrap_or("node")));
            self.started.entry(terminal.to_owned()).or_default().push(key.clone());
            let job = Process::start(&mut self.shell(terminal, &format!("exec {line}")), &log);
            self.effort.restarts += usize::from(self.jobs.insert(key, job).is_some());
            return;
        }
        // A reader is slower than the nodes. Here a command is repeated if it has changed nothing.
        let only_reads =
            ["sh ", "exequatur status"].iter().any(|command| line.starts_with(command));
        let mut runs = 0;
        let printed = retry(&line, || {
            let Output { code, out, err } = self.run(terminal, &line);
            let printed = out + &err;
            let missing =
                shown.iter().find(|expected| !printed.lines().any(|line| matches(expected, line)));
            runs += 1;
            if code == Some(0) && missing.is_none() {
                return Ok(printed);
            }
            let fault = format!("`{line}` exits with {code:?}, and lacks {missing:?}:\n{printed}");
            assert!(only_reads || is_counted && matches!(code, Some(2 | 3)), "{fault}");
            Err(fault)
        });
        self.printed += &printed;
        self.effort.repeated_commands += if is_counted { runs - 1 } else { 0 };
    }
}

/// Applies hunks that empty lines separate, and returns the number of added lines. A hunk adds its
/// lines after its context, in place of those that it removes, or else at the end of the file.
fn edit(file: &Path, diff: &[&str]) -> usize {
    let text = fs::read_to_string(file).unwrap();
    let mut lines: Vec<&str> = text.lines().collect();
    for hunk in diff.split(|line| line.is_empty()) {
        let mut place = lines.len();
        for line in hunk {
            let (mark, line) = line.split_at(1);
            let found = lines.iter().position(|printed| printed.starts_with(line));
            match mark {
                " " => place = found.unwrap() + 1,
                "-" => {
                    place = found.unwrap();
                    lines.remove(place);
                }
                _ => {
                    lines.insert(place, line);
                    place += 1;
                }
            }
        }
    }
    fs::write(file, lines.join("\n") + "\n").unwrap();
    diff.iter().filter(|line| line.starts_with('+')).count()
}

#[test]
fn tutorial_leads_to_a_drill_in_few_steps() {
    let (mut tutorial, failures) = Tutorial::set_up();
    // After a pause of the machine, a node first has to learn what was revoked meanwhile.
    assert!(failures.iter().all(|failure| failure.contains("view_stale")), "{failures:?}");
    let report = tutorial.run_drill();
    assert_eq!(report["verdict"], "pass", "{report:#}");

    let effort = &tutorial.effort;
    assert!(
        effort.commands <= 16 && effort.edited_lines <= 15 && effort.requests > 0,
        "{effort:?}"
    );
    assert_eq!((effort.copied_files, effort.restarts), (2, 0), "{effort:?}");
}

mod long {
    use super::*;

    #[test]
    fn tutorial_loses_a_region_without_a_command_and_returns_it_with_one() {
        let (mut tutorial, _) = Tutorial::set_up();
        let before = tutorial.effort.commands;
        tutorial.printed.clear();
        tutorial.follow("Lose a region");
        // These are `status`, `run` and the return.
        assert_eq!(tutorial.effort.commands - before, 3);

        // The service has answered before the loss, during the failover, and after the return.
        let answers = tutorial.printed.lines().filter_map(|line| serde_json::from_str(line).ok());
        let answers: Vec<Value> =
            answers.filter(|answer: &Value| answer["kid"].is_string()).collect();
        let [before, during, after] = answers.as_slice() else { panic!("{answers:?}") };
        assert_ne!(during["kid"], before["kid"]);
        for later in [during, after] {
            assert_eq!((&later["iss"], &later["sub"]), (&before["iss"], &before["sub"]));
        }
    }
}
