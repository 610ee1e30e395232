//! The request that converts users' ids at a provider to the pseudonyms that a service gets.
//!
//! The node keeps nothing between requests: a long file is many requests, and any machine of the region
//! answers each.

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Lane, PersonalText, Recorded, RecordedRequest, Route,
};
use exequatur_audit::Action;
use exequatur_exchange::verified::SUBJECT_BYTES_MAX;
use exequatur_policy::operator::Permission;
use exequatur_privacy::{MappedSubjects, SubjectMapping};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ids, parts::AdminParts};
use crate::facade::ActiveFacade;

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| parts.facade.clone()).record(map_subjects);
}

/// Returns the pseudonyms that users of this region have at a service. The node cannot tell whether an id
/// belongs to a user: every text has a pseudonym.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MapSubjects {
    /// `id` or `audience` of the `[[resource]]`.
    pub resource: String,
    /// The name of the `[[provider]]` that has given out the ids.
    pub provider: String,
    /// The provider's tenant, if it has several. The default is `tenant` of the resource.
    pub tenant: Option<String>,
    /// 1 to 10,000 ids of at most 255 bytes each. They are neither logged nor recorded.
    pub ids: Vec<PersonalText>,
}

impl MapSubjects {
    /// The maximum number of ids. Each request has two audit records, so a million ids have 200.
    pub const IDS_MAX: usize = 10_000;
    /// The maximum length of an id in bytes. A user with a longer one gets no token.
    pub const ID_BYTES_MAX: usize = SUBJECT_BYTES_MAX;

    fn target(&self, resource: &str) -> String {
        format!("ids: {}, resource: {resource}", self.ids.len())
    }
}

impl AdminRequest for MapSubjects {
    type Reply = MappedSubjects;
    const ROUTE: Route = Route::post("/v1/subjects/map");
    const PERMISSION: Permission = Permission::Privacy;
    const BYTES_MAX: usize = 2 * 1024 * 1024;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn check(&self) -> Result<(), AdminError> {
        let count = self.ids.len();
        if !(1..=Self::IDS_MAX).contains(&count) {
            return Err(AdminError::malformed(format_args!(
                "`ids` has {count} ids, but must have 1 to {}",
                Self::IDS_MAX
            )));
        }
        match self.ids.iter().position(|id| id.expose().len() > Self::ID_BYTES_MAX) {
            Some(index) => Err(AdminError::malformed(format_args!(
                "`ids[{index}]` is longer than {} bytes, so it is the id of no user",
                Self::ID_BYTES_MAX
            ))),
            None => Ok(()),
        }
    }
}

impl RecordedRequest for MapSubjects {
    const ACTION: Action = Action::MapSubjects;
    const EXAMPLE: &'static str = r#"{"resource": "https://api.eu.example/orders", "provider": "global", "ids": ["248289761001"]}"#;
    const KEEPS_REPLY: bool = false;

    fn audit_target(&self) -> Option<String> {
        Some(self.target(&self.resource))
    }
}

async fn map_subjects(
    facade: ActiveFacade,
    request: Recorded<MapSubjects>,
) -> Result<MappedSubjects, AdminError> {
    // One state serves the whole request, also during an `apply`.
    let facade = facade.load();
    let mapping = SubjectMapping::select(
        facade.policy(),
        &request.resource,
        &request.provider,
        request.tenant.as_deref(),
    )?;
    ids::check_users(
        facade.policy(),
        &request.provider,
        request.ids.iter().map(PersonalText::expose),
    )?;
    // The request may have the short name, which a later revision can give to another service.
    request.action().set_target(request.target(mapping.resource_id()));
    Ok(mapping.convert(facade.pairwise(), &request.ids).await)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(count: usize, bytes: usize) -> Result<(), String> {
        let mut request: MapSubjects = serde_json::from_str(MapSubjects::EXAMPLE).unwrap();
        request.ids = vec![PersonalText::try_from("x".repeat(bytes)).unwrap(); count];
        request.check().map_err(|error| error.message)
    }

    #[test]
    fn number_and_length_of_ids_are_limited() {
        assert_eq!(check(10_000, 255), Ok(()));
        assert!(check(0, 1).unwrap_err().contains("has 0 ids"));
        assert!(check(10_001, 1).unwrap_err().contains("has 10001 ids"));
        assert!(check(1, 256).unwrap_err().starts_with("`ids[0]` is longer than 255 bytes"));
    }
}
