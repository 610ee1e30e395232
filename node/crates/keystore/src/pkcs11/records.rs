//! Stores small records other than keys in the slot, as private data objects.

use std::sync::Arc;

use cryptoki::{
    object::{Attribute, AttributeType, ObjectClass, ObjectHandle},
    session::Session,
};

use super::{
    super::{KeyStoreError, Records},
    context::Access,
    device::DeviceError,
    slot::OpenSlot,
};

/// The `CKA_APPLICATION` of all records of this service.
const APPLICATION: &[u8] = b"exequatur";
/// The maximum number of attempts. SoftHSM 2 fails when one thread creates an object while another
/// searches for one (its issue 573), and a node that cannot store a record stops.
const ATTEMPTS: usize = 12;

pub(super) struct SlotRecords {
    slot: Arc<OpenSlot>,
}

impl SlotRecords {
    pub(super) fn new(slot: &Arc<OpenSlot>) -> Self {
        Self { slot: Arc::clone(slot) }
    }

    /// Runs a repeatable operation, and retries it with a new session after a temporary failure. If
    /// no session can be opened, there is no retry.
    fn in_session<T>(
        &self,
        access: Access,
        label: &str,
        act: impl Fn(&Session) -> Result<T, DeviceError>,
    ) -> Result<T, KeyStoreError> {
        let failed = |error: DeviceError| error.into_key_store_error(label, self.slot.label());
        let mut left = ATTEMPTS;
        loop {
            left = left.saturating_sub(1);
            let live = self.slot.session(access).map_err(failed)?;
            match live.enter().and_then(|session| act(&session)) {
                Err(error) if error.may_pass() && left > 0 => {}
                outcome => return outcome.map_err(failed),
            }
        }
    }
}

impl Records for SlotRecords {
    fn slot(&self) -> &str {
        self.slot.label()
    }

    fn read(&self, label: &str) -> Result<Vec<Vec<u8>>, KeyStoreError> {
        self.in_session(Access::Read, label, |session| {
            find(session, label)?.into_iter().map(|object| value(session, object)).collect()
        })
    }

    /// Creates the new record before it destroys the old one.
    fn write(&self, label: &str, bytes: &[u8]) -> Result<(), KeyStoreError> {
        let template = [
            Attribute::Class(ObjectClass::DATA),
            Attribute::Token(true),
            Attribute::Private(true),
            Attribute::Application(APPLICATION.into()),
            Attribute::Label(label.into()),
            Attribute::Value(bytes.into()),
        ];
        self.in_session(Access::Write, label, |session| {
            let old = find(session, label)?;
            session.create_object(&template)?;
            old.into_iter().try_for_each(|object| Ok(session.destroy_object(object)?))
        })
    }
}

fn find(session: &Session, label: &str) -> Result<Vec<ObjectHandle>, DeviceError> {
    let template = [
        Attribute::Class(ObjectClass::DATA),
        Attribute::Application(APPLICATION.into()),
        Attribute::Label(label.into()),
    ];
    Ok(session.find_objects(&template)?)
}

fn value(session: &Session, object: ObjectHandle) -> Result<Vec<u8>, DeviceError> {
    let mut values = session.get_attributes(object, &[AttributeType::Value])?;
    match values.pop() {
        Some(Attribute::Value(value)) => Ok(value),
        _ => Ok(Vec::new()),
    }
}
