//! The checks of `exequatur keys doctor` that find a slot and read what it supports. They do not
//! change it.

use std::sync::Arc;

use cryptoki::mechanism::MechanismType;
use exequatur_platform::clock::Clock;
use exequatur_verify::jose::Algorithm;

use super::{
    super::doctor::Examination, Pkcs11Config, Pkcs11OpenError, context::Module, mechanisms,
    slot::OpenSlot, store_key,
};

/// Checks the library, the slot and the login, and stops at the first failure.
pub(in super::super) fn check_reachable(
    examination: &mut Examination<'_>,
    config: &Pkcs11Config,
    clock: &Arc<dyn Clock>,
) -> bool {
    let loaded = Module::load(&config.module).and_then(|m| Ok((m.description()?, m)));
    let path = config.module.display();
    let loaded = examination.check("library", loaded, |(d, _)| format!("`{path}`: {d}"));
    let Some((_, module)) = loaded else { return false };
    let slot = OpenSlot::find(module, &config.slot, &config.pin_file, Arc::clone(clock));
    let found = |_: &OpenSlot| format!("one slot matches `{}`", config.slot);
    let Some(slot) = examination.check("slot", slot, found) else { return false };
    let login = slot.log_in(&config.pin_file);
    examination.check("login", login, |()| "the PIN is accepted".to_owned()).is_some()
}

/// Checks that the slot supports the mechanisms for keys of these algorithms and for encrypted
/// secrets.
pub(in super::super) fn mechanisms_checked(
    examination: &mut Examination<'_>,
    config: &Pkcs11Config,
    algorithms: &[Algorithm],
    clock: &Arc<dyn Clock>,
) {
    let listed = Module::load(&config.module)
        .and_then(|m| OpenSlot::find(m, &config.slot, &config.pin_file, Arc::clone(clock)))
        .and_then(|slot| Ok(slot.mechanisms()?));
    let supported = listed.map_err(|error: Pkcs11OpenError| error.to_string()).and_then(|listed| {
        let mut needed = store_key::required_mechanisms(&listed).to_vec();
        for mechanism in
            algorithms.iter().flat_map(|algorithm| mechanisms::required_mechanisms(*algorithm))
        {
            if !needed.contains(&mechanism) {
                needed.push(mechanism);
            }
        }
        match format_mechanisms(needed.iter().filter(|m| !listed.contains(m))) {
            missing if missing.is_empty() => Ok(format_mechanisms(needed.iter())),
            missing => Err(format!("the slot does not list {missing}")),
        }
    });
    examination.check("mechanisms", supported, Clone::clone);
}

fn format_mechanisms<'a>(mechanisms: impl Iterator<Item = &'a MechanismType>) -> String {
    mechanisms.map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
