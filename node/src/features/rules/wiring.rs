//! Checks the wired resources that a new rule names, at the nodes that will run it.

use std::collections::BTreeSet;
use std::sync::Arc;

use outpost_model::NodeId;
use outpost_rule_engine::{Definition, Program, Wiring};
use outpost_sites::Selector;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::RuleFeature;
use crate::cluster::queries::Responder;
use crate::feature::WiredPlant;
use crate::http::BoxFuture;
use crate::http::error::ApiError;

/// The subject of the query.
pub(super) const SUBJECT: &str = "rule_wiring";

/// The sites that stand for all those of a rule. Each site also lists its own mistake as a problem.
const SITES_ASKED: usize = 8;

/// Answers for this node.
pub(super) struct Checker(pub Arc<dyn WiredPlant>);

#[derive(Serialize, Deserialize)]
struct Query {
    rule: String,
    wiring: Wiring,
}

/// The warnings, or the reason why the node cannot run the rule.
type Answer = Result<Vec<String>, String>;

impl Checker {
    fn check(&self, Query { rule, wiring }: &Query) -> Answer {
        wiring.check(rule, self.0.plant())?;
        Ok(wiring.warnings(self.0.plant(), &|topic| self.0.is_elsewhere(topic)))
    }
}

impl Responder for Checker {
    fn respond(&self, _: NodeId, query: Value) -> BoxFuture<'_, Value> {
        let answer = serde_json::from_value(query).map(|query| json!(self.check(&query)));
        Box::pin(std::future::ready(answer.unwrap_or_default()))
    }
}

impl RuleFeature {
    /// Returns warnings. A rule for sites is refused only if no site that answers can run it.
    pub(super) async fn check_wiring(
        &self,
        name: &str,
        program: &Program,
        sites: &[Selector],
    ) -> Result<Vec<String>, ApiError> {
        let query = Query { rule: name.to_owned(), wiring: program.wiring() };
        let is_local = query.wiring.is_local();
        if !is_local && !query.wiring.has_commands() {
            return Ok(Vec::new());
        }
        let me = self.0.live.borrow().node.name.clone();
        let mut nodes = self.runners(program.definition(), sites, is_local, &me).await?;
        let own = nodes.take(&me).map(|me| (me, json!(self.0.checker.check(&query))));
        let answers = self.0.peers.ask(nodes, SUBJECT, &json!(query)).await;
        let mut warnings = Vec::new();
        let mut errors = Vec::new();
        let mut has_passed = false;
        for (node, answer) in own.into_iter().chain(answers) {
            match serde_json::from_value::<Answer>(answer) {
                Ok(Ok(found)) => {
                    has_passed = true;
                    warnings.extend(found.iter().map(|warning| format!("at {node}, {warning}")));
                }
                Ok(Err(why)) => errors.push(format!("at {node}, {why}")),
                Err(_) => warnings.extend(is_local.then(|| {
                    format!("{node} does not answer, so its wired resources are not checked")
                })),
            }
        }
        match errors.first() {
            Some(why) if sites.is_empty() || !has_passed => Err(ApiError::bad_request(why.clone())),
            _ => Ok([errors, warnings].concat()),
        }
    }

    async fn runners(
        &self,
        definition: &Definition,
        sites: &[Selector],
        is_local: bool,
        me: &str,
    ) -> Result<BTreeSet<String>, ApiError> {
        if !sites.is_empty() {
            let all = self.0.leaves.all();
            let chosen = all.values().filter(|leaf| {
                sites.iter().any(|selector| selector.matches(&leaf.name, &leaf.labels))
            });
            return Ok(chosen.take(SITES_ASKED).map(|leaf| leaf.name.clone()).collect());
        }
        if !definition.nodes.is_empty() {
            return Ok(definition.nodes.iter().cloned().collect());
        }
        if is_local && !self.0.leaves.is_leaf() && !self.0.peers.names().await.is_empty() {
            return Err(ApiError::bad_request(
                "a rule that reads or holds wired values runs on their node; name that node with --on or --site",
            ));
        }
        Ok([me.to_owned()].into())
    }
}
