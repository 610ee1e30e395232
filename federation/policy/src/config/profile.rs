//! `[[provider]] profile`: locations of data in a provider's tokens, where they differ from the
//! preset.

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::Report,
    key::{At, Key, KeyState, List, Required, names, present},
    scalar::Scalar,
    schema::Mark,
};
use crate::{
    claims::Pointer,
    trust::{Marker, Profile},
};

#[derive(Deserialize, JsonSchema)]
pub(super) struct ProfileTable {
    /// `typ` headers of access tokens, without `application/`.
    pub(super) access_typ: Key<List<String>>,
    /// Whether access tokens may have no `typ`.
    pub(super) access_typ_absent: Key<bool>,
    /// `typ` headers of ID tokens; absent is always accepted.
    pub(super) id_typ: Key<List<String>>,
    /// Requirements that identify an access token. All must be met.
    pub(super) access_markers: Key<List<MarkerTable>>,
    /// Requirements that identify an ID token. All must be met.
    pub(super) id_markers: Key<List<MarkerTable>>,
    /// Location of the audience in an access token.
    pub(super) audience: Key<List<Pointer>>,
    /// Location of the client that the token was issued to.
    pub(super) client: Key<List<Pointer>>,
    /// Location of the subject.
    pub(super) subject: Key<List<Pointer>>,
    /// Location of the session.
    pub(super) session: Key<List<Pointer>>,
    /// Location of the scope: a text or an array.
    pub(super) scope: Key<List<Pointer>>,
    /// Location of the authentication context class.
    pub(super) acr: Key<List<Pointer>>,
    /// Requirements that identify a service's token. One is enough.
    pub(super) service: Key<List<MarkerTable>>,
    /// Requirements that identify a person's token, such as `auth_time` or `sid`. One is enough, and
    /// one is needed: a token that meets one of both `person` and `service`, or of neither, is refused.
    pub(super) person: Key<List<MarkerTable>>,
    /// The claim that must equal the tenant.
    pub(super) tenant: Key<Pointer>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct MarkerTable {
    /// Location to check. Write exactly one of the other keys with it.
    #[schemars(transform = Mark::Label)]
    pub(super) at: Required<Pointer>,
    /// true: a value is present. false: none is.
    pub(super) present: Key<bool>,
    /// The value is this text, number or Boolean. `1` and `"1"` are the same, here and in the token.
    pub(super) equals: Key<Scalar>,
    /// The value is one of these.
    pub(super) one_of: Key<List<Scalar>>,
    /// The value starts with this text.
    pub(super) starts_with: Key<String>,
    /// The value ends with this text.
    pub(super) ends_with: Key<String>,
    /// The value equals the value at this location.
    pub(super) same_as: Key<Pointer>,
}

impl ProfileTable {
    /// Returns whether the file says what shows a person.
    pub(super) fn names_people(&self) -> bool {
        !self.person.items().is_empty()
    }
}

/// Returns the preset's profile with the changes in the file.
pub(super) fn compile(own: &ProfileTable, base: Profile, report: &mut Report<'_>) -> Profile {
    for key in [&own.subject, &own.audience] {
        if key.is_set && key.items().is_empty() {
            let message = format!("`{}` must name at least one location", key.name);
            report.error(&key.location, message, None);
        }
    }
    let short = |typ: &At<String>| {
        let lower = typ.to_ascii_lowercase();
        lower.strip_prefix("application/").map_or_else(|| lower.clone(), str::to_owned)
    };
    let typ = |key: &Key<List<String>>, base| {
        if key.is_set { key.items().iter().map(short).collect() } else { base }
    };
    let pointers = |key: &Key<List<Pointer>>, base| if key.is_set { key.values() } else { base };
    let mut markers =
        |key: &Key<List<MarkerTable>>, base| if key.is_set { markers(key, report) } else { base };
    let person = markers(&own.person, base.person);
    Profile {
        access_typ: typ(&own.access_typ, base.access_typ),
        access_typ_absent: own.access_typ_absent.cloned().unwrap_or(base.access_typ_absent),
        id_typ: typ(&own.id_typ, base.id_typ),
        access_markers: markers(&own.access_markers, base.access_markers),
        id_markers: markers(&own.id_markers, base.id_markers),
        audience: pointers(&own.audience, base.audience),
        client: pointers(&own.client, base.client),
        subject: pointers(&own.subject, base.subject),
        session: pointers(&own.session, base.session),
        scope: pointers(&own.scope, base.scope),
        acr: pointers(&own.acr, base.acr),
        service: markers(&own.service, base.service),
        other_service: base.other_service,
        person_proof: if own.names_people() { person.clone() } else { base.person_proof },
        person,
        tenant: own.tenant.cloned().or(base.tenant),
        // A file that names the subject has ids of its own, such as imported ones.
        lowercase_guids: if own.subject.is_set { Vec::new() } else { base.lowercase_guids },
    }
}

/// Reads requirements on a payload.
pub(super) fn markers(key: &Key<List<MarkerTable>>, report: &mut Report<'_>) -> Vec<Marker> {
    key.items().iter().filter_map(|table| marker(table, report)).collect()
}

fn marker(table: &At<MarkerTable>, report: &mut Report<'_>) -> Option<Marker> {
    let MarkerTable { at, present: is_present, equals, one_of, starts_with, ends_with, same_as } =
        &table.value;
    let at = at.cloned()?;
    let facts: [&KeyState; 6] = [is_present, equals, one_of, starts_with, ends_with, same_as];
    if present(&facts).len() != 1 {
        let hint = format!("write `at` and one of {}", names(&facts));
        report.error(&table.location, "a marker needs exactly one requirement", Some(hint));
        return None;
    }
    Some(if is_present.is_true() {
        Marker::Present(at)
    } else if is_present.is_set {
        Marker::Absent(at)
    } else if equals.is_set {
        Marker::Equals(at, equals.get()?.to_text())
    } else if one_of.is_set {
        Marker::OneOf(at, one_of.items().iter().map(|item| item.to_text()).collect())
    } else if starts_with.is_set {
        Marker::StartsWith(at, starts_with.cloned()?)
    } else if ends_with.is_set {
        Marker::EndsWith(at, ends_with.cloned()?)
    } else {
        Marker::Same(at, same_as.cloned()?)
    })
}
