//! One request of each kind. The handlers note what reaches them, and end when a test lets them.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
};

use exequatur_audit::Action;
use exequatur_policy::operator::Permission;
use exequatur_store::Store;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::{
    AdminError, AdminRequest, Api, Authorized, Done, Lane, PersonalText, Recorded, RecordedRequest,
    Route,
};

pub(super) struct Handlers {
    store: Arc<dyn Store>,
    /// The target of each action, with the number of durable audit records at its beginning.
    asked: Mutex<Vec<(String, u64)>>,
    failures: Mutex<VecDeque<AdminError>>,
    gate: Semaphore,
}

impl Handlers {
    pub(super) fn new(store: Arc<dyn Store>) -> Self {
        let gate = Semaphore::new(Semaphore::MAX_PERMITS);
        Self { store, asked: Mutex::default(), failures: Mutex::default(), gate }
    }

    pub(super) fn asked(&self) -> Vec<String> {
        self.asked.lock().unwrap().iter().map(|(target, _)| target.clone()).collect()
    }

    pub(super) fn records_before_last(&self) -> u64 {
        self.asked.lock().unwrap().last().unwrap().1
    }

    /// Makes the next action fail with this error.
    pub(super) fn fail(&self, error: AdminError) {
        self.failures.lock().unwrap().push_back(error);
    }

    /// Allows exclusive actions to begin, but not to end.
    pub(super) fn close_gate(&self) {
        self.gate.forget_permits(Semaphore::MAX_PERMITS);
    }

    /// Allows this number of exclusive actions to end.
    pub(super) fn open_gate(&self, actions: usize) {
        self.gate.add_permits(actions);
    }
}

pub(super) fn api() -> Api<Arc<Handlers>> {
    let mut api = Api::default();
    api.with(Arc::<Handlers>::clone)
        .read(|_, request: Authorized<Look>| async move { Ok(request.into_inner().echo) })
        .read(|_, _: Authorized<Probe>| async { Ok(Done {}) })
        .record(note::<Act>)
        .record(note::<Rescue>)
        .record(note::<Disclose>);
    api
}

async fn note<R: RecordedRequest<Reply = Done> + Sync>(
    handlers: Arc<Handlers>,
    request: Recorded<R>,
) -> Result<Done, AdminError> {
    let records = handlers.store.audit_tail().await.unwrap().size();
    let target = request.audit_target().unwrap_or_else(|| R::ACTION.as_str().to_owned());
    handlers.asked.lock().unwrap().push((target, records));
    if request.lane() == Lane::Exclusive {
        handlers.gate.acquire().await.unwrap().forget();
    }
    handlers.failures.lock().unwrap().pop_front().map_or(Ok(Done {}), Err)
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Look {
    pub(super) echo: Option<String>,
}

impl AdminRequest for Look {
    type Reply = Option<String>;
    const ROUTE: Route = Route::get("/v1/look");
    const PERMISSION: Permission = Permission::View;
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct Probe {}

impl AdminRequest for Probe {
    type Reply = Done;
    const ROUTE: Route = Route::get("/v1/probe");
    const PERMISSION: Permission = Permission::View;

    fn lane(&self) -> Lane {
        Lane::Probe
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Act {
    target: String,
    reason: Option<String>,
    times: Option<u8>,
    user: Option<PersonalText>,
}

pub(super) fn act(target: &str) -> Act {
    Act { target: target.to_owned(), reason: None, times: None, user: None }
}

impl AdminRequest for Act {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/act");
    const PERMISSION: Permission = Permission::Administer;

    fn lane(&self) -> Lane {
        Lane::Exclusive
    }
}

impl RecordedRequest for Act {
    const ACTION: Action = Action::Apply;
    const EXAMPLE: &'static str = r#"{"target": "a"}"#;

    fn audit_target(&self) -> Option<String> {
        Some(self.target.clone())
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct Rescue {}

impl AdminRequest for Rescue {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/rescue");
    const PERMISSION: Permission = Permission::Respond;

    fn lane(&self) -> Lane {
        Lane::Urgent
    }
}

impl RecordedRequest for Rescue {
    const ACTION: Action = Action::Revoke;
    const EXAMPLE: &'static str = "{}";
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct Disclose {}

impl AdminRequest for Disclose {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/disclose");
    const PERMISSION: Permission = Permission::Privacy;
}

impl RecordedRequest for Disclose {
    const ACTION: Action = Action::ReportSubject;
    const EXAMPLE: &'static str = "{}";
    const KEEPS_REPLY: bool = false;
}
