//! The ids of the schema that events use, each with its caption.

/// The version of the schema.
pub(super) const VERSION: &str = "1.6.0";
/// The id "Other", for an activity or a type that the schema lacks. The event names it in the caption.
pub(super) const OTHER: u32 = 99;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    Base = 0,
    EventLog = 1_008,
    AccountChange = 3_001,
    Authentication = 3_002,
    EntityManagement = 3_004,
    ApplicationLifecycle = 6_002,
    Api = 6_003,
}

/// What has happened. The meaning of an id depends on the class.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Activity {
    pub(super) class: Class,
    pub(super) id: u32,
    pub(super) name: &'static str,
}

#[derive(Clone, Copy)]
pub(super) enum Severity {
    Informational = 1,
    Low = 2,
    Medium = 3,
    High = 4,
}

#[derive(Clone, Copy)]
pub(super) enum Status {
    Unknown = 0,
    Success = 1,
    Failure = 2,
}

pub(super) const LOG_DELETE: Activity = Class::EventLog.activity(2, "Delete");

pub(super) const ACCOUNT_ENABLE: Activity = Class::AccountChange.activity(2, "Enable");
pub(super) const ACCOUNT_DISABLE: Activity = Class::AccountChange.activity(5, "Disable");
pub(super) const ACCOUNT_DELETE: Activity = Class::AccountChange.activity(6, "Delete");
pub(super) const ACCOUNT_LOCK: Activity = Class::AccountChange.activity(9, "Lock");

pub(super) const LOGON: Activity = Class::Authentication.activity(1, "Logon");
pub(super) const LOGOFF: Activity = Class::Authentication.activity(2, "Logoff");

pub(super) const CREATE: Activity = Class::EntityManagement.activity(1, "Create");
pub(super) const READ: Activity = Class::EntityManagement.activity(2, "Read");
pub(super) const UPDATE: Activity = Class::EntityManagement.activity(3, "Update");
pub(super) const DELETE: Activity = Class::EntityManagement.activity(4, "Delete");
pub(super) const ENABLE: Activity = Class::EntityManagement.activity(8, "Enable");
pub(super) const DISABLE: Activity = Class::EntityManagement.activity(9, "Disable");
pub(super) const ACTIVATE: Activity = Class::EntityManagement.activity(10, "Activate");
pub(super) const DEACTIVATE: Activity = Class::EntityManagement.activity(11, "Deactivate");

pub(super) const START: Activity = Class::ApplicationLifecycle.activity(3, "Start");

pub(super) const API_CREATE: Activity = Class::Api.activity(1, "Create");
pub(super) const API_READ: Activity = Class::Api.activity(2, "Read");
pub(super) const API_DELETE: Activity = Class::Api.activity(4, "Delete");

impl Class {
    const fn activity(self, id: u32, name: &'static str) -> Activity {
        Activity { class: self, id, name }
    }

    /// Returns an activity that the schema lacks.
    pub(super) const fn other(self, name: &'static str) -> Activity {
        self.activity(OTHER, name)
    }

    pub(super) const fn caption(self) -> &'static str {
        match self {
            Self::Base => "Base Event",
            Self::EventLog => "Event Log Activity",
            Self::AccountChange => "Account Change",
            Self::Authentication => "Authentication",
            Self::EntityManagement => "Entity Management",
            Self::ApplicationLifecycle => "Application Lifecycle",
            Self::Api => "API Activity",
        }
    }

    /// Returns the id and the caption of the category.
    pub(super) const fn category(self) -> (u32, &'static str) {
        match self {
            Self::Base => (0, "Uncategorized"),
            Self::EventLog => (1, "System Activity"),
            Self::AccountChange | Self::Authentication | Self::EntityManagement => {
                (3, "Identity & Access Management")
            }
            Self::ApplicationLifecycle | Self::Api => (6, "Application Activity"),
        }
    }
}

impl Activity {
    pub(super) const fn type_uid(self) -> u32 {
        self.class as u32 * 100 + self.id
    }

    /// Returns the caption of the type. The schema fixes it, also for an activity that it lacks.
    pub(super) fn type_name(self) -> String {
        let activity = if self.id == OTHER { "Other" } else { self.name };
        format!("{}: {activity}", self.class.caption())
    }
}

impl Severity {
    pub(super) const fn caption(self) -> &'static str {
        match self {
            Self::Informational => "Informational",
            Self::Low => "Low",
            Self::Medium => "Medium",
            Self::High => "High",
        }
    }
}

impl Status {
    pub(super) const fn caption(self) -> &'static str {
        match self {
            Self::Unknown => "Unknown",
            Self::Success => "Success",
            Self::Failure => "Failure",
        }
    }
}
