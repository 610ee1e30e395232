//! Finds out with few calls to the device whether keys were created or destroyed.
//!
//! A running node looks for changes every few seconds, because other processes use the slot too.
//! Each call can be a message to an HSM in the network, so this module reads two attributes of each
//! private key and nothing else.

use cryptoki::{
    object::{Attribute, AttributeType, ObjectClass},
    session::Session,
};

use super::device::DeviceError;

/// Returns the id and label of each private key in the slot, in a fixed order.
pub(super) fn names(session: &Session) -> Result<Vec<Vec<u8>>, DeviceError> {
    let mut names = Vec::new();
    for object in session.find_objects(&[Attribute::Class(ObjectClass::PRIVATE_KEY)])? {
        let mut name = Vec::new();
        for value in session.get_attributes(object, &[AttributeType::Id, AttributeType::Label])? {
            if let Attribute::Id(value) | Attribute::Label(value) = value {
                name.extend(value);
            }
        }
        names.push(name);
    }
    // A search returns objects in no defined order, and another order must not look like a change.
    names.sort_unstable();
    Ok(names)
}
