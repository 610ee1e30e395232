//! The entropy interface: the only source of randomness. The simulator provides a seeded
//! implementation.

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use zeroize::Zeroizing;

use crate::failpoint;

/// The characters of a secret.
const BASE62: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// A source of unpredictable bytes.
pub trait Entropy: Send + Sync {
    /// Fills `bytes` with random data.
    ///
    /// # Errors
    /// The source failed. The caller must not issue anything then.
    fn fill(&self, bytes: &mut [u8]) -> Result<(), EntropyError>;
}

/// The source of randomness failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the system's random number generator failed")]
pub struct EntropyError;

/// Returns `N` random bytes.
///
/// # Errors
/// See [`Entropy::fill`].
pub fn draw<const N: usize>(entropy: &dyn Entropy) -> Result<[u8; N], EntropyError> {
    let mut bytes = [0; N];
    failpoint!("entropy-repeats", Ok([7; N]));
    entropy.fill(&mut bytes)?;
    Ok(bytes)
}

/// Returns a secret of `length` ASCII letters and digits, which needs no encoding in a form or a header.
///
/// # Errors
/// See [`Entropy::fill`].
pub fn draw_alphanumeric(
    entropy: &dyn Entropy,
    length: usize,
) -> Result<Zeroizing<String>, EntropyError> {
    let mut secret = Zeroizing::new(String::with_capacity(length));
    while secret.len() < length {
        let byte = draw::<1>(entropy)?[0];
        // Larger values are rejected, because they would make some characters more likely.
        if byte < 248
            && let Some(character) = BASE62.get(usize::from(byte % 62))
        {
            secret.push(char::from(*character));
        }
    }
    Ok(secret)
}

/// The random number generator of aws-lc-rs, which is seeded by the operating system.
#[derive(Debug, Default)]
pub struct SystemEntropy(SystemRandom);

impl Entropy for SystemEntropy {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), EntropyError> {
        self.0.fill(bytes).map_err(|_| EntropyError)
    }
}

/// A source of randomness for tests, which always fails.
#[cfg(feature = "testing")]
pub struct NoEntropy;

#[cfg(feature = "testing")]
impl Entropy for NoEntropy {
    fn fill(&self, _: &mut [u8]) -> Result<(), EntropyError> {
        Err(EntropyError)
    }
}

/// A source of randomness for tests, which returns only this byte.
#[cfg(feature = "testing")]
pub struct RepeatingEntropy(pub u8);

#[cfg(feature = "testing")]
impl Entropy for RepeatingEntropy {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), EntropyError> {
        bytes.fill(self.0);
        Ok(())
    }
}
