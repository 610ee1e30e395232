//! The checks of `exequatur keys doctor`. They use every capability of the policy.

use exequatur_platform::entropy::draw;
use exequatur_verify::jose::Algorithm;

use super::TransitKeyStore;
use crate::{
    KeyStoreError, PROOF, Secrets, Signer as _,
    doctor::{Examination, KEY_TRIED},
    remote::measure,
};

/// The number of signatures that wait during the measurement, as in a busy node.
const WAITING: usize = 64;

impl TransitKeyStore {
    /// Tries what a node will do, with keys that it deletes again.
    pub(crate) fn run_trial(&self, examination: &mut Examination<'_>, algorithms: &[Algorithm]) {
        examination.check("token", self.engine.examine_token(), |ttl| match ttl.as_secs() {
            0 => "it does not expire".to_owned(),
            seconds => format!("it is valid for {seconds} s"),
        });
        // Without randomness, the trial of a secret reports the failure.
        let random = u32::from_be_bytes(draw(&*self.entropy).unwrap_or_default());
        for (position, algorithm) in algorithms.iter().enumerate() {
            let name = format!("exequatur-doctor-{random:08x}-{position}");
            let check = format!("trial key {}", algorithm.as_str());
            let key = examination
                .check(check, self.generate(&name, *algorithm), |_| KEY_TRIED.to_owned());
            if let Some(key) = key.filter(|_| position == 0) {
                let speed = measure(|| key.sign(PROOF), 1, WAITING, &*self.signing.clock);
                examination
                    .check("speed", speed, |rate| format!("{rate:.0} signatures per second"));
            }
            if let Err(error) = self.engine.delete(&name) {
                let fault = format!("cannot delete `{}`: {error}", self.path(&name));
                examination.check("trial objects", Err::<(), _>(fault), |()| String::new());
            }
        }
        examination.check("trial secret", self.try_secret(), |()| {
            "a secret was sealed and opened".to_owned()
        });
    }

    fn try_secret(&self) -> Result<(), String> {
        let text = |error: KeyStoreError| error.to_string();
        if !self.has_wrapping_key().map_err(text)? {
            return Err("the mount has no wrapping key: check `keys.transit.mount` and `namespace`. \
                        In a new region, run `exequatur init`. Only if the key is lost for good, run \
                        `exequatur recover` with a backup"
                .to_owned());
        }
        Secrets::default()
            .seal(self, &self.config.region, 0, &*self.entropy)
            .map(drop)
            .map_err(text)
    }
}
