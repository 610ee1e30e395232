//! The active checks of a balancer. They carry nothing of any client.

use std::{sync::Arc, time::Duration};

use exequatur_platform::sync::lock;
use futures_util::future::{join, join_all};
use reqwest::Response;

use super::{
    Backends, HomeNode,
    routing::{Check, NodeChecks, metadata_paths},
};

/// The pause between two checks of one server.
const PAUSE: Duration = Duration::from_millis(200);
/// The time limit of a check. It is long, because all regions share the processors of one machine.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Checks each server separately, so that a silent one delays no other.
pub(super) async fn repeat(backends: Arc<Backends>) {
    let nodes = backends.nodes.iter().enumerate();
    let stand_ins = backends.stand_ins.iter().enumerate();
    join(
        join_all(nodes.map(|(index, node)| backends.watch_node(index, node))),
        join_all(stand_ins.map(|(index, address)| backends.watch_stand_in(index, address))),
    )
    .await;
}

impl Backends {
    async fn watch_node(&self, index: usize, node: &HomeNode) {
        let in_service_url = format!("{}{}/in-service", node.origin, self.issuer_path);
        let ready_url = format!("http://{}/readyz", node.operations);
        loop {
            // In this order, a node that has just returned is not found in service but unready.
            let in_service = self.check(&in_service_url).await;
            let ready = self.check(&ready_url).await;
            if ready == Check::Passed && lock(&self.metadata).is_none() {
                self.save_metadata(node).await;
            }
            if let Some(checks) = lock(&self.checks).nodes.get_mut(index) {
                *checks = NodeChecks { ready, in_service };
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn watch_stand_in(&self, index: usize, address: &str) {
        let url = format!("{address}/in-service");
        loop {
            let in_service = self.check(&url).await;
            if let Some(check) = lock(&self.checks).stand_ins.get_mut(index) {
                *check = in_service;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Fetches the metadata, so that the balancer has a copy although no client has asked for it yet.
    async fn save_metadata(&self, node: &HomeNode) {
        let [path, ..] = metadata_paths(&self.issuer_path);
        if let Some(response) = self.get(&format!("{}{path}", node.origin)).await
            && let Ok(body) = response.bytes().await
        {
            *lock(&self.metadata) = Some(body);
        }
    }

    async fn check(&self, url: &str) -> Check {
        let Some(response) = self.get(url).await else { return Check::Failed };
        // A connection is used again only after its response was read.
        response.bytes().await.map_or(Check::Failed, |_| Check::Passed)
    }

    /// Returns the response if it is a success.
    async fn get(&self, url: &str) -> Option<Response> {
        let response = self.client.get(url).timeout(TIMEOUT).send().await.ok()?;
        response.status().is_success().then_some(response)
    }
}
