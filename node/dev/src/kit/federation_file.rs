//! Writes `federation.toml` of the first region. The commands of the program add the other regions.

use super::{AUDIENCE, KitError, Region, RegionFile};

/// The values of `federation.toml`, apart from its regions.
#[derive(Clone, Debug)]
pub struct FederationFile {
    /// The name of the federation.
    pub name: String,
    /// The longest round trip between two regions. Elections take longer with a higher value.
    pub max_rtt_ms: u32,
    /// The `aud` that marks global tokens as intended for the federation.
    pub audience: String,
    /// True if each of several regions cosigns the audit logs of the others.
    pub witnesses: bool,
    /// Regions, each with the one that may stand in for it.
    pub stand_ins: Vec<(Region, Region)>,
}

impl Default for FederationFile {
    fn default() -> Self {
        Self {
            name: "example".to_owned(),
            max_rtt_ms: 20,
            audience: AUDIENCE.to_owned(),
            witnesses: false,
            stand_ins: Vec::new(),
        }
    }
}

impl FederationFile {
    /// Returns the file of a federation with one region.
    #[must_use]
    pub fn to_toml(&self, founder: &RegionFile) -> String {
        let Self { name: federation, max_rtt_ms, audience, .. } = self;
        let RegionFile { region: Region { name, jurisdiction }, issuer, .. } = founder;
        format!(
            r#"[federation]
name       = "{federation}"
version    = 1
max_rtt_ms = {max_rtt_ms}

[[upstream]]
name        = "global"
audience    = ["{audience}"]

[upstream.home_region]
from     = "/region"
services = "here"

[upstream.home_region.map]
{name} = "{name}"

[[region]]
name         = "{name}"
jurisdiction = "{jurisdiction}"
issuer       = "{issuer}"
"#
        )
    }

    /// Adds the witnesses and stand-ins to a file that has all regions. An invite can name neither.
    pub(super) fn with_roles(&self, text: &str) -> String {
        let mut text = text.to_owned();
        if self.witnesses {
            text = text.replace("[[region]]\n", "[[region]]\nwitness      = true\n");
        }
        for (home, stand_in) in &self.stand_ins {
            let line = format!("\nname         = \"{}\"\n", home.name);
            text = text.replace(&line, &format!("{line}stand_ins    = [\"{}\"]\n", stand_in.name));
        }
        text
    }
}

/// Increases `version` in a file from [`FederationFile`]. Returns the file and its new version.
///
/// # Errors
/// The file has no version.
pub fn with_next_version(text: &str) -> Result<(String, u64), KitError> {
    const KEY: &str = "\nversion    = ";
    let changed = || {
        let (before, rest) = text.split_once(KEY)?;
        let (version, after) = rest.split_once('\n')?;
        let next = version.parse::<u64>().ok()?.checked_add(1)?;
        Some((format!("{before}{KEY}{next}\n{after}"), next))
    };
    let place = "federation.toml".to_owned();
    changed().ok_or(KitError::Missing { place, expected: "a version" })
}
