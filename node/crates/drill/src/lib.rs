//! Runs the drills of a region in production, and writes the reports of all drills.
//!
//! A report is `report.json` for programs, `report.html` and `report.md` for people, and
//! `junit.xml` for test tools. Drills in the laboratory and drills on a federation in production
//! have the same report. A region signs `report.json` of a live drill (`report.jwt`).

mod charts;
mod document;
mod history;
mod live;
mod records;
mod report;
mod runner;
mod text;
mod watch;

pub use charts::{Charts, Timeline, Traffic};
pub use history::{History, date, files};
pub use live::{
    ClientFigures, FailureFigures, Figures, GatewayFigures, InterruptedFeature, LiveReport,
    MachineFigures, NODE_LOST, Observation, PROMISES, ProbeFigures, RequestFigures, SilenceFigures,
};
pub use records::{DrillRecords, DrillRecordsError, REPORT_AGE_MAX, drill_records};
pub use report::{
    Availability, Class, Control, Criterion, DataLoss, Line, Objective, Percentiles, Report,
    ReportFiles, Verdict, milliseconds_at, rounded,
};
pub use runner::{CountersAnswer, DrillRunner, DrilledMachines, DrilledRegion, MachineCounters};
pub use watch::DrillWatch;
