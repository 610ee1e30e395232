//! Types the commands of `node/docs/operate/update.md` on a machine of the lab.

use std::{fs, os::unix::fs::symlink, path::Path};

use exequatur_dev::kit;
use exequatur_lab::{
    cluster::{TestLab, UPDATE_PAGE},
    harness::{
        process::{Process, require},
        site::{Site, program},
    },
    recipe::replaced,
};
use exequatur_ledger::membership::TEST_LEVEL;
use exequatur_testkit::wait::retry;

/// A block of commands: the beginning of its heading, and its place among the blocks under that heading.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Block(&'static str, usize);

pub(super) const CHECK_FILES: Block = Block("1. ", 0);
pub(super) const BACK_UP: Block = Block("2. ", 0);
pub(super) const CHECK_STATUS: Block = Block("3. ", 0);
pub(super) const UPDATE: Block = Block("4. ", 0);
pub(super) const START_SPARE: Block = Block("With PostgreSQL", 0);
pub(super) const STOP_SPARE: Block = Block("With PostgreSQL", 1);
pub(super) const REMOVE_SPARE: Block = Block("With PostgreSQL", 2);
pub(super) const EVACUATE: Block = Block("With SQLite", 0);
pub(super) const RETURN: Block = Block("With SQLite", 1);
pub(super) const WATCH: Block = Block("6. ", 0);
pub(super) const RAISE_LEVEL: Block = Block("7. ", 0);
pub(super) const FINISH: Block = Block("8. ", 0);
pub(super) const GO_BACK: Block = Block("Go back", 0);

/// Returns the number of blocks on the page.
pub(super) fn block_count() -> usize {
    UPDATE_PAGE.matches("```sh\n").count()
}

/// Checks that a program has printed a text, and that the page quotes it.
#[track_caller]
pub(super) fn assert_quoted(output: &str, text: &str) {
    assert!(UPDATE_PAGE.contains(&format!("`{text}`")), "the page does not quote `{text}`");
    assert!(output.contains(&with_test_level(text)), "`{text}` is not in: {output}");
}

/// The page leads to level 2, and the release that the test plays has a level of its own.
fn with_test_level(text: &str) -> String {
    text.replace("level 2", &format!("level {TEST_LEVEL}"))
}

impl Block {
    fn lines(self) -> Vec<String> {
        let Self(heading, place) = self;
        let mut sections = UPDATE_PAGE.split("\n#").map(|text| text.trim_start_matches(['#', ' ']));
        let section = sections.find(|text| text.starts_with(heading)).unwrap();
        let block = section.split("```sh\n").nth(place + 1).unwrap();
        let (commands, _) = block.split_once("```").unwrap();
        let commands = with_test_level(commands).replace("\\\n", "");
        commands.trim().lines().map(|line| line.trim().to_owned()).collect()
    }

    /// Runs the commands, each of which must succeed, and returns their output. The lab does what the
    /// package and systemd would do.
    pub(super) fn run(self, lab: &mut TestLab, machine: usize) -> String {
        let mut output = String::new();
        for line in self.lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["sudo", "apt", "install", "--allow-downgrades", _] => lab.downgrade(machine),
                ["sudo", "apt", "install", _] => lab.update(machine),
                ["sudo", "systemctl", "start", "exequatur"] => lab.start(machine),
                ["sudo", "systemctl", "disable", "--now", "exequatur"] => lab.stop(machine),
                ["dpkg-deb", "--extract", _, folder] => {
                    let programs = lab.sites[machine].path(folder).join("usr/bin");
                    fs::create_dir_all(&programs).unwrap();
                    symlink(program(), programs.join("exequatur")).unwrap();
                }
                _ => output += &shell(&lab.sites[machine], &line),
            }
        }
        output
    }
}

/// Runs a line with the installed program. The machine's directory stands for the package's folders.
fn shell(site: &Site, line: &str) -> String {
    let user = if line.contains("sudo -u") { "sudo -u exequatur " } else { "sudo " };
    let line = require(replaced(line, &[(user, String::new())]));
    let line = line.replace("/var/backups/exequatur/", "");
    let programs = site.node.program.parent().unwrap().display();
    let mut shell = site.node.launcher(Path::new("/bin/sh"));
    shell.args(["-c", &line]).env("PATH", format!("{programs}:/usr/bin:/bin"));
    let what = format!("{}# {line}", site.region().name);
    retry(&what, || {
        let mut process = Process::start(&mut shell, &site.path("page.log"));
        let status = process.ended();
        let output = kit::Process::log(&process);
        if status.success() {
            return Ok(output);
        }
        // On a busy machine, a node is late now and then. An operator would type the line again.
        let is_momentary = status.code() == Some(2) || line == "exequatur status";
        assert!(is_momentary, "{what}: {status}\n{output}");
        Err(output)
    })
}
