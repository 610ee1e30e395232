//! Which texts are names, and hints for misspelt ones.

/// The maximum length of a name in bytes. Every audit record contains names.
pub(crate) const NAME_BYTES_MAX: usize = 64;

/// Returns whether a text is a valid name for records and metrics.
pub(crate) fn is_name(text: &str) -> bool {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
    !text.is_empty() && text.len() <= NAME_BYTES_MAX && text.bytes().all(plain)
}

/// Returns the candidate that is closest to a misspelt word, if one is close enough.
pub(crate) fn nearest<'c>(
    word: &str,
    candidates: impl IntoIterator<Item = &'c str>,
) -> Option<&'c str> {
    let tolerated = word.chars().count().div_ceil(3).max(1);
    let near = candidates.into_iter().map(|c| (strsim::osa_distance(word, c), c));
    near.filter(|(d, _)| *d <= tolerated).min().map(|(_, c)| c)
}

/// Returns a hint with the closest candidate, or with all candidates if none is close.
pub(crate) fn meant(word: &str, candidates: &[&str]) -> Option<String> {
    if let Some(near) = nearest(word, candidates.iter().copied()) {
        return Some(format!("did you mean `{near}`?"));
    }
    let listed: Vec<String> = candidates.iter().map(|c| format!("`{c}`")).collect();
    (!listed.is_empty()).then(|| format!("known names: {}", listed.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_only_similar_names() {
        let keys = ["issuer", "audience", "name"];
        assert_eq!(nearest("isseur", keys), Some("issuer"));
        assert_eq!(nearest("audiences", keys), Some("audience"));
        assert_eq!(nearest("colour", keys), None);
    }
}
