//! The first node of an invited region asks to join, and waits for the approvals.

use std::time::Duration;

use exequatur_control::SavedRevision;
use exequatur_issuance::key_plan::RegionKeysError;
use exequatur_ledger::membership::JoinAnswer;
use exequatur_membership::{Joining, LoadedConfig, NewRegionFault, open_key_store};
use exequatur_platform::seams::Seams;
use exequatur_server::node::Host;
use tokio::time::sleep;

use crate::{CliError, Exit};

/// The pause between two requests.
const ASK_EVERY: Duration = Duration::from_millis(500);
/// The pause after a fault of the key store or the database.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// The maximum length of a text of another region.
const SHOWN_CHARS_MAX: usize = 500;

/// Returns a text of another region as one line of ASCII, so that it cannot forge log lines or
/// control the terminal.
pub(super) fn printable(text: &str) -> String {
    text.chars().filter(|character| (' '..='~').contains(character)).take(SHOWN_CHARS_MAX).collect()
}

/// Returns the error for a request that the other region refuses.
pub(super) fn refused(host: &str, reason: &str) -> CliError {
    let reason = printable(reason);
    CliError::new(Exit::Refused, format_args!("{host} refuses the request to join: {reason}"))
}

/// The end of a wait for the admission.
pub(super) enum Admission {
    /// The region belongs to the federation, and the node starts with this configuration.
    Granted(Box<LoadedConfig>),
    /// The key store or the database is unavailable. The next attempt needs a new process: that one
    /// reads the files again, and a PKCS#11 library may recover in no other way.
    Interrupted,
}

/// The reason why a node cannot ask for the admission.
struct Obstacle {
    error: CliError,
    is_transient: bool,
}

impl From<NewRegionFault> for Obstacle {
    fn from(fault: NewRegionFault) -> Self {
        Self { error: CliError::local(&fault), is_transient: fault.is_transient() }
    }
}

impl From<RegionKeysError> for Obstacle {
    fn from(fault: RegionKeysError) -> Self {
        // `init --invite` has reached the slot on this machine.
        let is_transient = fault.is_transient() || fault.is_slot_unreached();
        Self { error: CliError::local(&fault), is_transient }
    }
}

/// Waits until the node's region belongs to the federation.
pub(super) async fn wait_for_admission(
    configured: LoadedConfig,
    seams: &Seams,
) -> Result<Admission, CliError> {
    match Box::pin(ask_until_admitted(configured, seams)).await {
        Ok(configured) => Ok(Admission::Granted(Box::new(configured))),
        Err(Obstacle { error, is_transient: true }) => {
            tracing::warn!("the node cannot ask to join now, and tries again: {error}");
            sleep(RETRY_PAUSE).await;
            Ok(Admission::Interrupted)
        }
        Err(Obstacle { error, is_transient: false }) => Err(error),
    }
}

/// Returns the configuration with which a recovered region asks to join: its revision, because older files
/// could end the service of its stand-in. Returns `None` on a machine without a revision or a request.
pub(super) fn recovered_revision(configured: &LoadedConfig) -> Option<LoadedConfig> {
    let saved = SavedRevision::read(&configured.state)?;
    let is_pending = matches!(Joining::is_pending(configured), Ok(true));
    is_pending.then(|| configured.with_revision(&saved.content).ok()).flatten()
}

/// Returns the configuration with which the node starts.
async fn ask_until_admitted(
    configured: LoadedConfig,
    seams: &Seams,
) -> Result<LoadedConfig, Obstacle> {
    if !Joining::is_pending(&configured)? {
        return Ok(configured);
    }
    let keys = open_key_store(&configured, seams)?;
    let machine = Host::new(seams.clone());
    let in_force = recovered_revision(&configured);
    let joining =
        Joining::open(in_force.as_ref().unwrap_or(&configured), keys.as_ref(), &machine).await?;
    let (host, _) = joining.host();
    let region = &configured.compiled.policy.region;
    let mut logged = None;
    loop {
        let state = match joining.send().await? {
            JoinAnswer::Admitted { document, nodes } => {
                tracing::info!("the other regions have approved this one");
                let admitted = joining.complete(&machine, &document, &nodes).await?;
                let files = configured.recompile(Some(admitted.compiled.federation.clone()));
                return Ok(files.unwrap_or(admitted));
            }
            JoinAnswer::Pending => format!(
                "this node waits until all regions have approved {region}: run `exequatur approve {region} --fingerprint {}` in {host} first",
                joining.fingerprint()
            ),
            JoinAnswer::Refused(reason) => {
                return Err(Obstacle { error: refused(&host, &reason), is_transient: false });
            }
            JoinAnswer::Unavailable(cause) => format!(
                "{host} has not taken the request to join, and this node tries again: {}",
                printable(&cause)
            ),
        };
        // The wait can last for hours, so only a change of the state is logged.
        if logged.replace(state.clone()).as_ref() != Some(&state) {
            tracing::warn!("{state}");
        }
        sleep(ASK_EVERY).await;
    }
}
