//! Reads the commands of the pages on backup and recovery, so that the drill fails if a page does.

use super::super::{MACHINES, OTHER, THIRD};

pub(super) const PAGE: &str = concat!(
    include_str!("../../../../../node/docs/operate/backup.md"),
    include_str!("../../../../../node/docs/operate/recover-in-a-federation.md"),
);
/// The prompts on the page, each with its machine. The reports use the same names.
pub(super) const PROMPTS: [(&str, usize); 5] = [
    ("eu-1", MACHINES[0]),
    ("eu-2", MACHINES[1]),
    ("eu-3", MACHINES[2]),
    ("us", OTHER),
    ("ap", THIRD),
];

/// A call of `exequatur`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Step<'a> {
    pub(super) machine: usize,
    /// The arguments.
    pub(super) words: Vec<&'a str>,
}

/// Returns the name of a machine on the page.
pub(super) fn machine_name(machine: usize) -> &'static str {
    PROMPTS.into_iter().find(|(_, known)| *known == machine).map_or("?", |(name, _)| name)
}

/// Returns the arguments of the commands that make the first backup, and check it.
pub(super) fn backup_commands(page: &str) -> Result<Vec<Vec<&str>>, String> {
    let lines = block_lines(page, "## Back up", "sh");
    let commands = lines.into_iter().filter(|line| line.contains("--shares")).filter_map(arguments);
    let commands: Vec<_> = commands.collect();
    if commands.is_empty() {
        return Err(
            "`operate/backup.md` has no command with --shares under `## Back up`".to_owned()
        );
    }
    Ok(commands)
}

/// Returns the commands under a heading. A line without a prompt is output.
pub(super) fn steps<'a>(page: &'a str, heading: &str) -> Result<Vec<Step<'a>>, String> {
    let mut steps = Vec::new();
    for line in block_lines(page, heading, "text") {
        let Some((prompt, command)) = line.split_once("# ") else { continue };
        if prompt.is_empty() || prompt.contains(' ') {
            continue;
        }
        // To skip a command would make the count too low.
        let machine = PROMPTS.into_iter().find(|(name, _)| *name == prompt);
        let (_, machine) =
            machine.ok_or_else(|| format!("the drill has no machine for `{line}`"))?;
        let words = arguments(command)
            .ok_or_else(|| format!("the drill runs only `exequatur`, and not `{line}`"))?;
        steps.push(Step { machine, words });
    }
    if steps.is_empty() {
        return Err(format!(
            "`operate/recover-in-a-federation.md` has no commands under `{heading}`"
        ));
    }
    Ok(steps)
}

/// Returns the words after `exequatur`, up to a comment.
fn arguments(command: &str) -> Option<Vec<&str>> {
    let words = command.strip_prefix("exequatur ")?.split_whitespace();
    Some(words.take_while(|word| *word != "#").collect())
}

/// Returns the lines of the fenced blocks in a language, from a heading to the next one.
fn block_lines<'a>(page: &'a str, heading: &str, language: &str) -> Vec<&'a str> {
    let mut lines = Vec::new();
    let mut open_block = None;
    for line in page.lines().skip_while(|line| *line != heading).skip(1).map(str::trim) {
        match (open_block, line.strip_prefix("```")) {
            (None, Some(named)) => open_block = Some(named),
            (Some(_), Some(_)) => open_block = None,
            (Some(named), None) if named == language => lines.push(line),
            (None, None) if line.starts_with('#') => break,
            (_, None) => {}
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::{super::KeyStoreFate, *};

    #[test]
    fn steps_are_the_prompted_lines_of_all_blocks_under_a_heading() {
        let page = "### A\n1. Run:\n\n   ```text\n   # First\n   eu-2# exequatur init   # once\n   done\n   \
                    ```\n```text\nus# exequatur region return eu-central\n```\n\
                    ### B\n```text\nap# exequatur status\n```\n";
        let expected = [
            Step { machine: MACHINES[1], words: vec!["init"] },
            Step { machine: OTHER, words: vec!["region", "return", "eu-central"] },
        ];
        assert_eq!(steps(page, "### A").unwrap(), expected);
    }

    #[test]
    fn a_command_that_the_drill_cannot_run_is_an_error() {
        for (line, expected) in [
            ("ca# exequatur status", "no machine"),
            ("us# sudo exequatur status", "only `exequatur`"),
            ("only output", "no commands"),
        ] {
            let error = steps(&format!("### A\n```text\n{line}\n```\n"), "### A").unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn the_page_has_a_backup_and_starts_every_machine_in_both_variants() {
        backup_commands(PAGE).unwrap();
        for fate in [KeyStoreFate::Kept, KeyStoreFate::Lost] {
            let steps = steps(PAGE, fate.heading()).unwrap();
            let starts = steps.iter().filter(|step| step.words == ["run"]);
            assert_eq!(starts.map(|step| step.machine).collect::<Vec<_>>(), MACHINES);
        }
    }
}
