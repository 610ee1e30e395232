//! Exports the requests of a node as OpenTelemetry spans, over OTLP.
//!
//! [`Traced`] decides whether a request is sampled. Other crates then report what the request does
//! to [`exequatur_platform::telemetry::spans`], whose types are the only source of a span's content.
//! When the request ends, its spans enter a queue of limited size, which one task sends to the
//! collector. No request waits for that task.
//!
//! OpenTelemetry's libraries provide the sampler, the encoding, both protocols and the retries. Their
//! tracer and batch processor are not used: the tracer accepts any text and reads the machine's clock,
//! and the processor has no count of dropped spans for our metrics, and exports from a thread outside
//! the node's runtime.

mod client_certificate;
mod collector;
mod conventions;
mod export;
mod settings;
mod tracer;

use std::sync::Arc;

use exequatur_platform::{error_chain::with_causes, seams::Seams, telemetry::metrics::SpanMeters};
use opentelemetry_sdk::trace::SpanExporter as _;

use self::{
    collector::Collector,
    export::Queue,
    settings::{Settings, TracesError},
};
pub use self::{
    conventions::{DatabaseSystem, NodeFacts},
    export::Export,
    tracer::{Traced, Tracer},
};

/// The settings of traces. No fault of them is an error of the node: it is a warning in the log.
pub struct Traces(Settings);

impl Traces {
    /// Does the same as [`Self::from_variables`] with the environment of the process.
    #[must_use]
    pub fn from_environment() -> Option<Self> {
        Self::from_variables(&|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()))
    }

    /// Reads OpenTelemetry's standard variables. Returns `None` if they name no endpoint, turn traces
    /// off, or leave in doubt where spans should go.
    #[must_use]
    pub fn from_variables(variable: &dyn Fn(&str) -> Option<String>) -> Option<Self> {
        let settings = Settings::read(variable).inspect_err(report_off).ok()??;
        for warning in &settings.warnings {
            tracing::warn!("{warning}");
        }
        Some(Self(settings))
    }

    /// Starts the task that exports, in the current runtime. Returns the tracer for the node's
    /// listeners and that task, or `None` if the collector's CA certificates cannot be loaded.
    #[must_use]
    pub fn start(
        self,
        node: &NodeFacts,
        seams: &Seams,
        meters: SpanMeters,
    ) -> Option<(Tracer, Export)> {
        let Self(settings) = self;
        let mut collector = Collector::new(&settings, &seams.clock).inspect_err(report_off).ok()?;
        collector.set_resource(&conventions::resource(node, &settings.resource));
        let address = settings.collector_address();
        tracing::info!(collector = address.as_str(), "the node exports spans");
        let queue = Arc::new(Queue::new(settings.batches, meters));
        let export = Export::start(collector, address, Arc::clone(&queue));
        Some((Tracer::new(settings.sampling, node.database, seams, queue), export))
    }
}

fn report_off(error: &TracesError) {
    let cause = with_causes(error);
    tracing::warn!(cause, "traces are off: correct the variable, and restart the node");
}
