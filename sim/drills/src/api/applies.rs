//! Changes of the home region's file, and the drill `evacuated-apply`.

use std::time::Duration;

use exequatur_dev::kit::{PATIENCE, REGION_FILE};
use exequatur_drill::Control;
use exequatur_lab::{
    LabError,
    load::request::{SecretClient, client_credentials_body},
    services::{ClientTable, RESOURCE, SCOPE},
};
use reqwest::StatusCode;
use tokio::{task::block_in_place, time::sleep};

use super::{ApiStage, HOME, MACHINES, OTHER, Pace, calls::Side, until};

/// The number of applies in the evacuated region.
const APPLIES: u32 = 20;
/// Interval between two requests of a new client that is still refused.
const RETRY: Duration = Duration::from_millis(200);
/// A client that is added and removed. The users of the API do not depend on it.
const VISITOR: &str = "visitor";
/// A condition that applies to no request. A region cannot know that, so to add it withdraws something.
const CONDITION: &str = "\n[[condition]]\nid = \"never\"\npolicies = 'forbid (principal, action, \
                         resource) when { context.time.unix < 1 };'\n";

/// The change of one apply. The four follow each other in turn, and two withdraw something.
pub(super) enum Change {
    AddClient(SecretClient),
    AddCondition,
    RemoveClient,
    RemoveCondition,
}

impl ApiStage {
    pub(super) async fn evacuated_apply(&mut self, pace: Pace) -> Result<(), LabError> {
        let home = self.lab.name(HOME);
        let evacuate = ["region", "evacuate", home, "--stand-in", self.lab.name(OTHER)];
        block_in_place(|| self.lab.node(HOME).run(&evacuate))?;
        self.wait_until_served_by(Side::StandIn).await?;
        // A token of the stand-in must outlast the applies.
        self.users.forget_token();

        self.begins(format!("{home} is evacuated, and gets {APPLIES} applies"));
        let from = self.now();
        let mut unconfirmed = 0;
        let mut still_served = 0;
        let mut have_arrived = true;
        let mut visitor = None;
        for _ in 0..APPLIES {
            let (change, is_confirmed) = self.apply_next_change()?;
            unconfirmed += usize::from(!is_confirmed);
            match change {
                Change::AddClient(client) => {
                    have_arrived &= self.is_soon_served(&client).await;
                    visitor = Some(client);
                }
                Change::RemoveClient => {
                    let client = visitor.as_ref().ok_or("no client was added")?;
                    let status = self.ask_stand_in(client).await;
                    still_served += usize::from(status != Some(StatusCode::UNAUTHORIZED));
                }
                Change::AddCondition | Change::RemoveCondition => {}
            }
            sleep(pace.loss(40, 300) / APPLIES).await;
        }
        let period = from..self.now();
        let ended = || self.users.calls().count_ended(&period).ok_or("one is open".to_owned());
        let count = until("the end of all calls", ended).await?;
        let failures = self.users.calls().failures(&period);
        let failed: usize = failures.values().sum();
        let reasons = if failed == 0 { String::new() } else { format!(": {failures:?}") };
        self.observed.end_with(period.end, &format!("{failed} of {count} calls fail{reasons}"));
        self.require_none("failed_requests", failed);
        self.require_none("applies_not_confirmed", unconfirmed);
        self.require_none("removed_clients_not_refused", still_served);
        let control = Control::new("the stand-in serves each client that is added", have_arrived);
        self.observed.controls.push(control);
        self.return_home().await
    }

    /// Makes the next change in the files of the home region's machines, and applies it. Returns the
    /// change, and whether `exequatur apply` exited with 0.
    pub(super) fn apply_next_change(&mut self) -> Result<(Change, bool), LabError> {
        let change = match self.changes % 4 {
            // A secret that was removed must not return.
            0 => Change::AddClient(SecretClient::generate(VISITOR)?),
            1 => Change::AddCondition,
            2 => Change::RemoveClient,
            _ => Change::RemoveCondition,
        };
        self.changes += 1;
        for machine in MACHINES {
            let node = self.lab.node(machine);
            let text = match &change {
                Change::AddClient(client) => format!("{}{}", node.file, client_table(client)),
                Change::AddCondition => node.read(REGION_FILE)? + CONDITION,
                Change::RemoveClient => format!("{}{CONDITION}", node.file),
                Change::RemoveCondition => node.file.to_string(),
            };
            node.write(REGION_FILE, &text)?;
        }
        let output = block_in_place(|| self.lab.node(HOME).output(&["apply", "--yes"]))?;
        let is_confirmed = output.code == Some(0);
        if !is_confirmed {
            eprintln!("apply {} is not confirmed:\n{}{}", self.changes, output.out, output.err);
        }
        Ok((change, is_confirmed))
    }

    /// Returns the status with which the stand-in, through the balancer, answers a client's request for
    /// its own token.
    async fn ask_stand_in(&self, client: &SecretClient) -> Option<StatusCode> {
        self.users.try_client(client, client_credentials_body(RESOURCE)).await
    }

    /// Waits until the stand-in serves a client. Returns false if the time limit is reached.
    async fn is_soon_served(&self, client: &SecretClient) -> bool {
        let started = self.now();
        while self.ask_stand_in(client).await != Some(StatusCode::OK) {
            if self.now() - started > PATIENCE {
                return false;
            }
            sleep(RETRY).await;
        }
        true
    }
}

/// Returns the table of a client that asks for tokens of its own.
pub(super) fn client_table(client: &SecretClient) -> String {
    let usual = ClientTable::with_secret(client.id(), client.hash());
    ClientTable { grants: &["client-credentials"], scopes: &[SCOPE], ..usual }.to_string()
}
