//! The forms of client secrets that authenticate.
//!
//! The region's file holds a fast hash of each secret, and many people can read that file. So a
//! secret must be random and long. A hash says nothing about its secret, so the region checks the
//! secret that a client presents. A form cannot prove randomness: these rules accept what usual
//! generators write, and refuse what is plainly a password or a placeholder.

use std::ops::RangeInclusive;

use thiserror::Error;

/// Length of the secrets that the command line creates: letters and digits, 256 bits in total.
pub const SECRET_CHARS: usize = 43;
/// Accepted lengths. 32 hexadecimal digits have 128 bits (RFC 6749 section 10.10). The longest
/// secret still fits the `Authorization` header if each of its characters is escaped.
const LENGTHS: RangeInclusive<usize> = 32..=128;
/// The fewest different characters. Fewer than one in ten million secrets of 32 random
/// hexadecimal digits fall short of it.
const DIFFERENT_MIN: u32 = 8;

/// The reason why a text cannot be a client secret. It contains nothing of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum SecretFault {
    /// It has a character that is not visible ASCII.
    #[error("it has a space, a line break or another character that is not visible ASCII")]
    Character,
    /// It is too short or too long.
    #[error("it does not have {} to {} characters", LENGTHS.start(), LENGTHS.end())]
    Length,
    /// It repeats a few characters.
    #[error("it has fewer than {} different characters", DIFFERENT_MIN)]
    Repetitive,
    /// It is a UUID that contains a time or the hash of a name (RFC 9562 section 5).
    #[error("it is a UUID, but not a random one (version 4)")]
    UuidVersion,
}

/// Checks that a text has the form of a strong secret, such as 16 or more random bytes in
/// hexadecimal, 24 or more in base64 or base64url, or a random UUID, which has 122 bits.
///
/// # Errors
/// Returns the first rule that the text breaks.
pub fn check_secret(secret: &str) -> Result<(), SecretFault> {
    // This is the form of our own secrets, which must not fail a statistical rule by chance.
    if secret.len() == SECRET_CHARS && secret.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Ok(());
    }
    if !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(SecretFault::Character);
    }
    if !LENGTHS.contains(&secret.len()) {
        return Err(SecretFault::Length);
    }
    // All bytes are ASCII by now, so each has its own bit among 128.
    let used = secret.bytes().fold(0_u128, |used, byte| used | (1_u128 << byte));
    if used.count_ones() < DIFFERENT_MIN {
        return Err(SecretFault::Repetitive);
    }
    if uuid_version(secret).is_some_and(|version| version != '4') {
        return Err(SecretFault::UuidVersion);
    }
    Ok(())
}

/// Returns the version digit, if the text is a UUID (RFC 9562 section 4).
fn uuid_version(text: &str) -> Option<char> {
    let is_uuid = text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
    text.split('-').nth(2)?.chars().next().filter(|_| is_uuid)
}
