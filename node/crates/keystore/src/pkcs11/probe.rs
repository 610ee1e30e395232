//! Finds out whether a new process can sign in a slot. A node whose own library is silent starts
//! such a process, and reads its steps.

use std::{fmt, num::NonZeroU8, sync::Arc};

use exequatur_platform::{clock::Clock, entropy::Entropy, error_chain::with_causes};

use super::{
    super::{KeyStore as _, Purpose},
    Pkcs11Config, Pkcs11KeyStore, Pkcs11OpenError,
    context::Module,
    slot::OpenSlot,
};

/// A step of [`probe`]. Its text is one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeStep {
    /// The device answers, and the PIN is tried next.
    PinAttempt,
    /// The slot has accepted the PIN.
    Login,
    /// A key of the region has made a valid signature. This is the last step.
    Signature,
    /// A call has failed for this reason. This is the last step.
    Failure(String),
}

impl ProbeStep {
    /// Reads the text of a step. Returns `None` for any other line, which a library may write.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        let failure = line.strip_prefix("probe: failed: ").map(|why| Self::Failure(why.to_owned()));
        let mut others = [Self::PinAttempt, Self::Login, Self::Signature].into_iter();
        failure.or_else(|| others.find(|step| step.to_string() == line))
    }
}

impl fmt::Display for ProbeStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PinAttempt => f.write_str("probe: trying the PIN"),
            Self::Login => f.write_str("probe: logged in"),
            Self::Signature => f.write_str("probe: signed"),
            Self::Failure(why) => write!(f, "probe: failed: {}", why.replace('\n', " ")),
        }
    }
}

/// Logs in and signs with the region's identity key, as the start of a node does, and changes
/// nothing in the slot. The PIN is tried at most once, and not if a wrong one would lock the slot.
/// Blocks as long as the library does.
pub fn probe(
    config: Pkcs11Config,
    entropy: &Arc<dyn Entropy>,
    clock: &Arc<dyn Clock>,
    progress: &mut dyn FnMut(ProbeStep),
) {
    let config = Pkcs11Config { sessions: NonZeroU8::MIN, ..config };
    let store = log_in(&config, clock, progress)
        .and_then(|()| Pkcs11KeyStore::open(config, Arc::clone(entropy), Arc::clone(clock)));
    // A key is returned only after its signature was verified.
    let held = store.as_ref().map(|store| store.held(Purpose::Identity));
    progress(match held {
        Ok(Ok(held)) if held.is_empty() => {
            ProbeStep::Failure("the slot has no identity key of the region".to_owned())
        }
        Ok(Ok(_)) => ProbeStep::Signature,
        Ok(Err(error)) => ProbeStep::Failure(with_causes(&error)),
        Err(error) => ProbeStep::Failure(with_causes(error)),
    });
}

/// Logs in. The login lasts as long as the process.
fn log_in(
    config: &Pkcs11Config,
    clock: &Arc<dyn Clock>,
    progress: &mut dyn FnMut(ProbeStep),
) -> Result<(), Pkcs11OpenError> {
    let module = Module::load(&config.module)?;
    let slot = OpenSlot::find(module, &config.slot, &config.pin_file, Arc::clone(clock))?;
    slot.reach()?;
    progress(ProbeStep::PinAttempt);
    slot.log_in(&config.pin_file)?;
    progress(ProbeStep::Login);
    Ok(())
}
