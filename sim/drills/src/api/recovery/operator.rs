//! The operator, who types what the page says, and carries files between machines.

use std::{fs, path::Path, time::Duration};

use exequatur_dev::kit::{self, Output};
use exequatur_lab::LabError;
use tokio::task::block_in_place;

use super::{
    super::{ApiStage, HOME},
    KeyStoreFate,
    page::{self, PAGE, Step, machine_name},
};

/// The name of the backup in a recovery.
const BACKUP: &str = "eu-central.backup";
/// The other files that one command writes, and another one needs.
const CARRIED: [&str; 3] = ["first.share", "second.share", "eu-central.invite"];
/// The word on the page that stands for the fingerprint of the new identity key.
const FINGERPRINT: &str = "FINGERPRINT";
/// The file of the evidence with the output of commands.
const TRANSCRIPT: &str = "commands.txt";
/// The exit code of a command that has a result, and reports a problem.
pub(super) const DEGRADED: i32 = 4;

/// The result of following the page.
pub(super) struct Followed {
    /// The calls of `exequatur` other than `run`.
    pub(super) commands: u32,
    /// The time at which `region return` began.
    pub(super) return_began: Duration,
}

impl ApiStage {
    /// Makes a backup by the page, and moves it and its shares to the directory `safe`.
    pub(super) fn back_up(&mut self, safe: &Path) -> Result<(), LabError> {
        let commands = page::backup_commands(PAGE)?;
        for words in &commands {
            self.require_command(HOME, words)?;
        }
        let file = commands.iter().flatten().find(|word| word.ends_with(".backup"));
        let file = file.ok_or("the page makes no file whose name ends with `.backup`")?;
        fs::rename(self.lab.node(HOME).path(file), safe.join(BACKUP))?;
        self.collect_files(HOME, safe)
    }

    /// Runs each command of a variant once, with the files in the directory `safe`.
    pub(super) async fn follow_page(
        &mut self,
        fate: KeyStoreFate,
        safe: &Path,
    ) -> Result<Followed, LabError> {
        let mut commands = 0;
        let mut started = Vec::new();
        let mut fingerprint: Option<String> = None;
        let mut return_began = None;
        for Step { machine, mut words } in page::steps(PAGE, fate.heading())? {
            if words == ["run"] {
                self.transcribe(&format!("{}# exequatur run", machine_name(machine)));
                self.lab.start(machine)?;
                started.push(machine);
                continue;
            }
            let is_return = words.starts_with(&["region", "return"]);
            let is_approval = words.starts_with(&["approve"]);
            // A node that waits for its admission is not ready, so an approval cannot wait for it.
            if is_return || words.starts_with(&["init"]) {
                for node in &started {
                    self.lab.ready(*node).await?;
                }
            }
            if is_return {
                return_began = Some(self.now());
            }
            for name in CARRIED.into_iter().chain([BACKUP]).filter(|name| words.contains(name)) {
                fs::copy(safe.join(name), self.lab.node(machine).path(name))
                    .map_err(|error| format!("no earlier command has written `{name}`: {error}"))?;
            }
            // This is the answer that a person would give on the terminal.
            if (is_approval || words.starts_with(&["recover"])) && !words.contains(&"--yes") {
                words.push("--yes");
            }
            let typed = words.iter().map(|word| match *word {
                FINGERPRINT => fingerprint.as_deref().ok_or("no command has printed a fingerprint"),
                other => Ok(other),
            });
            let typed = typed.collect::<Result<Vec<&str>, _>>()?;

            commands += 1;
            self.begins(format!("command {commands}: `{}`", command_line(machine, &typed)));
            // `Node::output` would repeat the command while the node is busy.
            let mut command = self.lab.node(machine).command(&typed);
            let output = block_in_place(|| kit::output(&mut command))?;
            self.ends();
            let described = describe(machine, &typed, &output);
            self.transcribe(&format!("(counted: {commands}) {described}"));
            // All regions have approved then, and the command has only not seen the confirmation.
            let is_unconfirmed = is_approval && output.code == Some(DEGRADED);
            if output.code != Some(0) && !is_unconfirmed {
                return Err(format!("a command of the page has failed: {described}").into());
            }
            if words.starts_with(&["recover"]) {
                fingerprint = printed_fingerprint(&output.out).map(str::to_owned);
            }
            self.collect_files(machine, safe)?;
        }
        let return_began = return_began.ok_or("the page has no `region return`")?;
        Ok(Followed { commands, return_began })
    }

    /// Runs a command that is not counted, and keeps its output. No exit code is an error.
    pub(super) fn run_command(
        &mut self,
        machine: usize,
        words: &[&str],
    ) -> Result<Output, LabError> {
        let output = block_in_place(|| self.lab.node(machine).output(words))?;
        self.transcribe(&describe(machine, words, &output));
        Ok(output)
    }

    /// Does the same for a command that must succeed, and returns its standard output.
    pub(super) fn require_command(
        &mut self,
        machine: usize,
        words: &[&str],
    ) -> Result<String, LabError> {
        let output = self.run_command(machine, words)?;
        if output.code == Some(0) {
            Ok(output.out)
        } else {
            Err(describe(machine, words, &output).into())
        }
    }

    /// Adds a text to the evidence.
    pub(super) fn transcribe(&mut self, text: &str) {
        let entry = format!("[{:.1} s] {}\n\n", self.now().as_secs_f64(), text.trim_end());
        self.observed.evidence.entry(TRANSCRIPT.to_owned()).or_default().push_str(&entry);
    }

    /// Moves the shares and the invite that a machine has to the directory `safe`.
    fn collect_files(&self, machine: usize, safe: &Path) -> Result<(), LabError> {
        for name in CARRIED {
            let file = self.lab.node(machine).path(name);
            if file.exists() {
                fs::rename(file, safe.join(name))?;
            }
        }
        Ok(())
    }
}

fn command_line(machine: usize, words: &[&str]) -> String {
    format!("{}# exequatur {}", machine_name(machine), words.join(" "))
}

/// Returns a command with its output and its exit code.
pub(super) fn describe(machine: usize, words: &[&str], output: &Output) -> String {
    let Output { code, out, err } = output;
    let end =
        code.map_or_else(|| "ended by a signal".to_owned(), |code| format!("exit code {code}"));
    format!("{}\n{out}{err}({end})", command_line(machine, words))
}

/// Returns the fingerprint in the command that `recover` advises for the other regions.
fn printed_fingerprint(output: &str) -> Option<&str> {
    let mut rests = output.split("exequatur approve eu-central --fingerprint ").skip(1);
    // The plan that precedes the new key can only have a placeholder there.
    rests.find_map(|rest| {
        let word = rest.split(|sign: char| !sign.is_ascii_hexdigit() && sign != '-').next()?;
        word.contains('-').then_some(word)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fingerprint_is_read_from_the_advised_command() {
        let advice =
            |text: &str| format!("run `exequatur approve eu-central --fingerprint {text}`\n");
        let output = advice("FINGERPRINT") + &advice("3f1c-52aa");
        assert_eq!(printed_fingerprint(&output), Some("3f1c-52aa"));
        assert_eq!(printed_fingerprint("fingerprint of us-east: 3f1c-52aa"), None);
    }
}
