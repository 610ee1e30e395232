//! Help, completions and man pages: all from one description.

use exequatur_lab::harness::cli::exequatur;

#[test]
fn help_shows_exit_codes_and_examples() {
    let help = exequatur(["--help"]).done();
    assert!(help.contains("Exit codes: 0 done, 1 error here, 2 error elsewhere"), "{help}");
    let groups = "\nWork with other regions:\n  region  Admit regions, evacuate them";
    assert!(help.contains(groups) && help.contains("\n      --output <OUTPUT>"), "{help}");
    assert_eq!(exequatur(["help"]).done(), help);
    let of_evacuate = exequatur(["region", "evacuate", "--help"]).done();
    assert_eq!(exequatur(["help", "region", "evacuate"]).done(), of_evacuate);
    let of_try = exequatur(["config", "try", "-h"]).done();
    assert!(of_try.contains("Examples:\n  exequatur config try token.txt\n"), "{of_try}");
    assert!(exequatur(["--version"]).done().starts_with("exequatur "));
}

#[test]
fn completions_are_written_for_each_shell() {
    for (shell, part) in
        [("bash", "_exequatur()"), ("zsh", "#compdef exequatur"), ("fish", "complete -c exequatur")]
    {
        let script = exequatur(["help", "--completions", shell]).done();
        assert!(script.contains(part), "{shell}");
    }
    exequatur(["help", "--completions", "cmd.exe"]).failed(1);
}

#[test]
fn a_man_page_is_written_for_each_command() {
    let directory = tempfile::tempdir().unwrap();
    exequatur(["help", "--man", directory.path().to_str().unwrap()]).done();
    for page in ["exequatur.1", "exequatur-config-check.1", "exequatur-config-try.1"] {
        let text = std::fs::read_to_string(directory.path().join(page)).unwrap();
        assert!(text.contains(".TH"), "{page}");
    }
    let missing = exequatur(["help", "--man", "/nowhere/man"]);
    assert!(missing.failed(1).starts_with("error: no man page in `/nowhere/man`: "));
}

#[test]
fn an_old_or_guessed_name_suggests_the_command() {
    for (typed, suggested) in [
        ("cluster status", "`exequatur status`"),
        (
            "cluster remove 0123456789abcdef",
            "`exequatur node remove`, or `exequatur region remove`",
        ),
        ("--output json cluster entry", "`exequatur node debug entry`"),
        ("cluster set-region eu", "`exequatur region evacuate`, or `exequatur region return`"),
        ("cluster", "`exequatur node`"),
        ("stand-in start eu", "`exequatur region evacuate`"),
        ("region transfers", "`exequatur region flows`"),
        ("revoke transfer visits", "`exequatur revoke border ID`"),
        ("stand-in stop eu", "`exequatur region return`"),
        ("audit checkpoint", "`exequatur audit export checkpoint`"),
        ("drill plan evacuation", "`exequatur drill start --dry-run`"),
        ("token verify x", "`exequatur-dev token`"),
        ("try token.txt", "`exequatur config try`"),
        ("rollback", "`exequatur config rollback`"),
        ("help hsm", "`exequatur keys doctor`"),
    ] {
        let answer = exequatur(typed.split(' '));
        assert!(
            answer.failed(1).ends_with(&format!(": try {suggested}\n")),
            "{typed}: {}",
            answer.err
        );
    }
}
