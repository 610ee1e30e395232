//! Which texts are names, hints for misspelt ones, and how much of a long one a message quotes.

/// The maximum length of a name in bytes. Every audit record contains names.
pub(crate) const NAME_BYTES_MAX: usize = 64;

/// The work that one search for a similar name may take, as the sum of the products of the lengths. It is
/// enough for 10,000 names of 15 bytes.
const COMPARED_MAX: usize = 3_000_000;
/// The number of candidates that a hint lists.
const LISTED_MAX: usize = 50;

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
    let mut work = 0_usize;
    let compared = candidates.into_iter().take_while(|c| {
        work = work.saturating_add(word.len().saturating_mul(c.len()));
        work <= COMPARED_MAX
    });
    let near = compared.map(|c| (strsim::osa_distance(word, c), c));
    near.filter(|(d, _)| *d <= tolerated).min().map(|(_, c)| c)
}

/// Returns a hint with the closest candidate, or with all candidates if none is close.
pub(crate) fn meant(word: &str, candidates: &[&str]) -> Option<String> {
    if let Some(near) = nearest(word, candidates.iter().copied()) {
        return Some(format!("did you mean `{near}`?"));
    }
    let listed: Vec<String> =
        candidates.iter().take(LISTED_MAX).map(|c| format!("`{c}`")).collect();
    let more = if candidates.len() > LISTED_MAX { ", and others" } else { "" };
    (!listed.is_empty()).then(|| format!("known names: {}{more}", listed.join(", ")))
}

/// Returns a text without its middle if it has more than `bytes_max` bytes. A message quotes a value first, and
/// says at its end what is wrong with it.
pub(crate) fn shortened(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let start = text.get(..text.floor_char_boundary(bytes_max / 2)).unwrap_or_default();
    let end = text.get(text.ceil_char_boundary(text.len() - bytes_max / 2)..).unwrap_or_default();
    format!("{start}…{end}")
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
