//! Lets `init` on a further machine wait for the region's first node.
//!
//! A node takes the database before it registers itself, and a node that waits for its admission is
//! registered before it takes the database. In both states, a new machine finds no place yet.

use std::time::Duration;

use exequatur_ledger::membership::PlacementError;
use exequatur_membership::InitialiseError;

use crate::{CliError, Exit, operator::note};

const PAUSE: Duration = Duration::from_secs(2);
const PAUSES_MAX: u32 = 10;

/// A refusal that ends by itself if the first node is starting.
struct Delay {
    finding: String,
    /// What the operator does if the refusal stays.
    advice: &'static str,
}

impl Delay {
    fn from_refusal(error: &InitialiseError) -> Option<Self> {
        let InitialiseError::Place(refusal) = error else { return None };
        if matches!(refusal, PlacementError::InUse) {
            return Some(Self {
                finding: "another node uses the region's database, but has not registered in it"
                    .to_owned(),
                advice: "A node registers when it starts: see its log, and run the command again \
                         when it runs",
            });
        }
        let PlacementError::NotRunning { node, address } = refusal else { return None };
        // Without an address, nothing shows that the node has been started for other machines.
        (!address.is_empty()).then(|| Self {
            finding: format!(
                "the region's ledger is on node {node} at {address}, which does not use the database"
            ),
            advice: "If that node is stopped, start it. If it waits for the approval of other \
                     regions, get that first. Then run the command again. Only if all other \
                     machines of the region are permanently lost, run `exequatur recover`",
        })
    }
}

/// Repeats `attempt` for a limited time while the first node may be starting. `is_further_machine` is
/// true if this machine has `listen.peer`, and is to join the others and not to replace them.
pub(super) fn await_first_node<T>(
    is_further_machine: bool,
    mut attempt: impl FnMut() -> Result<T, Box<InitialiseError>>,
    mut pause: impl FnMut(Duration),
) -> Result<T, CliError> {
    let seconds = PAUSE.saturating_mul(PAUSES_MAX).as_secs();
    let mut pauses = 0;
    loop {
        let error = match attempt() {
            Ok(made) => return Ok(made),
            Err(error) => *error,
        };
        let delay = Delay::from_refusal(&error).filter(|_| is_further_machine);
        let Some(Delay { finding, advice }) = delay else {
            // A node that `init` has founded registers its address only after it has taken the database.
            if matches!(error, InitialiseError::Place(PlacementError::NoAddress { .. })) {
                note(
                    "if that node has `listen.peer` and has just started, only repeat the command",
                );
            }
            return Err(error.into());
        };
        if pauses == PAUSES_MAX {
            let text = format!("{finding}, also after {seconds} s. {advice}");
            return Err(CliError::new(Exit::Local, text));
        }
        if pauses == 0 {
            note(&format!("{finding}. It may be starting: waiting up to {seconds} s"));
        }
        pauses += 1;
        pause(PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use exequatur_ledger::membership::NodeId;

    use super::*;

    fn not_running(address: &str) -> PlacementError {
        PlacementError::NotRunning { node: NodeId::new(7).unwrap(), address: address.to_owned() }
    }

    /// Returns the number of pauses, and the error if there is one.
    fn run(
        is_further_machine: bool,
        refusal: &PlacementError,
        times: usize,
    ) -> (u32, Option<String>) {
        let mut refusals = std::iter::repeat_n(refusal.clone(), times);
        let attempt =
            || refusals.next().map_or(Ok(()), |next| Err(InitialiseError::Place(next).into()));
        let mut pauses = 0;
        let result = await_first_node(is_further_machine, attempt, |_| pauses += 1);
        (pauses, result.err().map(|error| error.to_string()))
    }

    #[test]
    fn a_starting_node_is_awaited_for_a_limited_time() {
        for refusal in [PlacementError::InUse, not_running("eu-1:8445")] {
            assert_eq!(run(true, &refusal, 3), (3, None));
            let (pauses, said) = run(true, &refusal, 100);
            assert_eq!(pauses, PAUSES_MAX);
            let said = said.unwrap();
            assert!(said.contains("after 20 s") && !said.contains("listen.peer"), "{said}");
        }
    }

    #[test]
    fn other_refusals_come_at_once() {
        for (is_further_machine, refusal) in [
            (false, PlacementError::InUse),
            (true, not_running("")),
            (true, PlacementError::NotInvited),
        ] {
            let (pauses, said) = run(is_further_machine, &refusal, 1);
            assert_eq!(pauses, 0);
            assert!(said.unwrap().contains(&refusal.to_string()));
        }
    }
}
