use super::*;

fn values(name: char) -> Fingerprint {
    Fingerprint::new(name.to_string().as_bytes())
}

/// Returns a header for each letter, which stands for its values. A capital is a rollback.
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
        rollback_to: letter.is_uppercase().then_some(1),
        changes: Vec::new(),
        removed: Vec::new(),
        tried: None,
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
    let handled = |history, files, at| History(&headers(history)).handled(values(files), at);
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
