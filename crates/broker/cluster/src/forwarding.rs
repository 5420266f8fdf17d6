//! Sends requests to the controller on another node.
//!
//! *A request stops waiting when this node learns that the asked node no longer leads. A frozen controller never answers.*

use std::collections::BTreeSet;
use std::time::Duration;

use dlog_controller::VoterId;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};

use super::{COMMAND_TIMEOUT, Cluster, PeerAnswer, PeerRequest, Purpose, RETRY_PAUSE, ask_over};

/// Number of times that a request is redirected to another controller.
const MAX_REDIRECTS: u32 = 3;

/// Time limit for a node to name the controller.
const HELLO_TIMEOUT: Duration = Duration::from_millis(500);

impl Cluster {
    /// Sends a request to the controller, unless this node's `own` answer shows that it is the controller.
    pub(super) async fn ask_controller(
        &self,
        request: &PeerRequest,
        own: PeerAnswer,
    ) -> PeerAnswer {
        let known = self.controller.leader();
        let controller = match own {
            PeerAnswer::NotController(None) => self.find_controller(known).await,
            PeerAnswer::NotController(controller) => controller,
            answer => return answer,
        };
        let Some((mut node, mut address)) = controller else {
            return PeerAnswer::NotController(None);
        };
        // The asked node may know a newer controller.
        for _ in 0..MAX_REDIRECTS {
            let purpose = match request {
                PeerRequest::Submit(_) => Purpose::Commands,
                _ => self.links.purpose_of_question(&address),
            };
            let asked = tokio::select! {
                biased;
                asked = ask_over(&self.links, purpose, &address, request, COMMAND_TIMEOUT) => asked,
                () = self.until_controller_replaced(node, known) => {
                    return PeerAnswer::Unavailable(format!("node {node} is no longer the controller"));
                }
            };
            match asked {
                Ok(PeerAnswer::NotController(Some(newer))) if newer.1 != address => {
                    (node, address) = newer;
                }
                Ok(answer) => return answer,
                Err(error) => return PeerAnswer::Unavailable(error.to_string()),
            }
        }
        PeerAnswer::NotController(None)
    }

    /// Waits until this node learns that `node` is not the controller. `known` was its leader before the request.
    async fn until_controller_replaced(&self, node: i32, known: Option<VoterId>) {
        let controller = &self.controller;
        // Other nodes still name the predecessor of a node that was just elected.
        while known == Some(controller.voter()) && controller.leader() == known {
            if controller.leads() {
                return;
            }
            sleep(RETRY_PAUSE).await;
        }
        let is_replaced = move |now: Option<VoterId>| {
            now != known && now.is_none_or(|leader| leader.node != node)
        };
        controller.until_leader(is_replaced).await;
    }

    /// Asks all other nodes for the controller. They may know it when this node was away for long, or cannot be reached. Gives
    /// up when this node leads, or has another leader than `known`.
    async fn find_controller(&self, known: Option<VoterId>) -> Option<(i32, String)> {
        let mut addresses = BTreeSet::new();
        addresses.extend(self.seeds.iter().cloned());
        addresses.extend(self.other_addresses().into_iter().map(|(_, at)| at));
        let mut answers = FuturesUnordered::new();
        for address in &addresses {
            answers.push(self.controller_named_at(address));
        }
        while self.controller.leader() == known && !self.controller.leads() {
            if let Ok(answer) = timeout(RETRY_PAUSE, answers.next()).await
                && let Some((node, address)) = answer?
                && node != self.identity.node_id
            {
                return Some((node, address));
            }
        }
        None
    }

    /// The controller according to the node at an address.
    async fn controller_named_at(&self, address: &str) -> Option<(i32, String)> {
        let (purpose, request) = (self.links.purpose_of_question(address), PeerRequest::Hello);
        match ask_over(&self.links, purpose, address, &request, HELLO_TIMEOUT).await {
            Ok(PeerAnswer::Hello(hello)) => hello.member?.controller,
            _ => None,
        }
    }
}
