use super::*;
use crate::config::ConfigValues;

fn values(name: char) -> Fingerprint {
    Fingerprint::new(name.to_string().as_bytes())
}

/// Returns a header for each letter, which stands for its values. A capital is a rollback to the
/// first revision with that letter.
fn headers(letters: &str) -> Vec<RevisionHeader> {
    let header = |(number, letter): (u64, char)| RevisionHeader {
        region: "eu-central".to_owned(),
        number,
        parent: None,
        content: values(letter),
        values: values(letter.to_ascii_lowercase()),
        at: UnixTime::default(),
        operator: "login:ops-1".to_owned(),
        reason: None,
        rollback_to: letters
            .find(letter.to_ascii_lowercase())
            .filter(|_| letter.is_uppercase())
            .map(|place| place as u64 + 1),
        changes: Vec::new(),
        removed: Vec::new(),
        tried: None,
        last_withdrawal: None,
    };
    (1..).zip(letters.chars()).map(header).collect()
}

#[test]
fn files_overwrite_the_revisions_made_since_they_last_matched() {
    let overwritten =
        |history, files, matched| History(&headers(history)).overwritten(values(files), matched);
    assert_eq!(overwritten("abc", 'x', Some(3)), [0; 0]);
    assert_eq!(overwritten("abc", 'x', Some(1)), [2, 3]);
    assert_eq!(overwritten("abc", 'b', None), [3], "files that equal an earlier revision");
    assert_eq!(overwritten("abc", 'a', Some(3)), [0; 0], "an edit back to earlier values");
    assert_eq!(overwritten("abc", 'x', None), [0; 0], "nothing is known about the files");
    assert_eq!(overwritten("abA", 'x', Some(2)), [0; 0], "a repair after a rollback");
}

#[test]
fn a_watch_handles_files_once() {
    let handled = |history, files, at| History(&headers(history)).handled(values(files), at, None);
    assert_eq!(handled("a", 'b', 1), None);
    assert_eq!(handled("ab", 'b', 1), Some(2));
    assert_eq!(handled("abA", 'b', 1), Some(2), "a rollback stays");
    assert_eq!(handled("ab", 'a', 2), None, "the files went from a to b and back");
    assert_eq!(handled("ab", 'a', 0), Some(1), "an old machine starts");
    assert_eq!(handled("ab", 'c', 0), None, "the files changed while no node ran");
}

#[test]
fn a_removed_credential_is_recognised_with_the_revision_that_removed_it() {
    let mut history = headers("abcd");
    for at in [1, 3] {
        history[at].removed.push(Fingerprint::new(b"old"));
    }
    let added = Credentials::from_words(&["old", "new"]);
    assert_eq!(History(&history).restored(&added), [("old".to_owned(), 4)]);
    let in_force = Credentials::from_words(&["old"]);
    assert_eq!(History(&history).restored(&added.without(&in_force)), []);
}

#[test]
fn a_watch_tells_a_revert_from_old_files_after_a_restart() {
    let handled = |history, files, matched| {
        History(&headers(history)).handled(values(files), 0, Some(matched))
    };
    assert_eq!(handled("ab", 'a', 2), None, "the files went from b back to a");
    assert_eq!(handled("ab", 'a', 1), Some(1), "the files never had b");
    assert_eq!(handled("abA", 'b', 2), Some(2), "a rollback stays");
    assert_eq!(handled("abcB", 'c', 2), Some(3), "also one that the machine has missed");
}

#[test]
fn unchanged_files_would_undo_a_rollback() {
    let undone = |history, files, matched| {
        History(&headers(history)).undone_rollback(values(files), matched)
    };
    assert_eq!(undone("abA", 'b', None), Some(3), "the repository of a pipeline");
    assert_eq!(undone("abA", 'b', Some(2)), Some(3), "the files of a machine");
    assert_eq!(undone("abcBA", 'c', None), Some(5));
    assert_eq!(undone("abcBA", 'b', None), Some(5));
    assert_eq!(undone("abA", 'x', None), None, "a repair");
    assert_eq!(undone("abA", 'b', Some(3)), None, "the files followed, and were edited again");
    assert_eq!(undone("abAb", 'b', None), None, "an operator has applied them again");
    assert_eq!(undone("abc", 'b', None), None, "no rollback");

    let mut kept = headers("abA");
    kept[2].values = values('k');
    assert_eq!(History(&kept).undone_rollback(values('b'), None), Some(3));
    assert_eq!(History(&kept).undone_rollback(values('a'), None), None, "it went back to these");
}

#[test]
fn each_rollback_goes_further_back() {
    let previous = |history| History(&headers(history)).previous();
    assert_eq!(previous("abc"), Some(2));
    assert_eq!(previous("abcB"), Some(1));
    assert_eq!(previous("abcBA"), None);
    assert_eq!(previous("abcBd"), Some(4));
    assert_eq!((previous("a"), previous("")), (None, None));

    let mut chain = headers("abcBdB");
    chain[5].rollback_to = Some(4);
    assert_eq!(History(&chain).previous(), Some(1), "revision 3 was withdrawn");
    assert_eq!(History(&chain[2..]).previous(), None, "the history has lost its beginning");
}

#[test]
fn machines_compare_their_settings_without_values() {
    let file = "[listen]\npublic = \"192.0.2.1:8443\"\n[limits]\naccess_token_ttl = \"1m\"\n";
    let settings = |text: &str| MachineSettings::new(&ConfigValues::from_file(text));
    let differences = |from, to| settings(file).differences(&settings(&file.replace(from, to)));
    assert_eq!(differences("1m", "2m"), [""; 0], "a key of the revision");
    assert_eq!(differences("[limits]", "[limits]\nconnections = 4096"), [""; 0], "a default");
    assert_eq!(differences("192.0.2.1", "192.0.2.2"), ["listen.public"]);
    assert_eq!(differences("[listen]", "[listen]\npeer = \"0.0.0.0:1\""), ["listen.peer"]);
    let published = serde_json::to_string(&settings(file)).unwrap();
    assert!(!published.contains("192.0.2.1"), "{published}");
}
