//! Changes of the stored rules. Each returns when the change is durable and in force on this node.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use outpost_rule_engine::{Definition, History, Program, check_name};

use super::{ROWS, RuleFeature};
use crate::cluster::jobs;
use crate::http::error::ApiError;
use crate::sites;
use crate::system::{clock, random};

const CHOICE_LOOKS: usize = 100;
const CHOICE_LOOK_EVERY: Duration = Duration::from_millis(20);

impl RuleFeature {
    pub(super) fn history(&self, name: &str) -> Result<History, ApiError> {
        if let Some(history) = self.0.rule_of_hub(name) {
            return Ok(history);
        }
        let row = self.0.registry.get(&key(name)).ok_or_else(|| unknown(name))?;
        Ok(History::decode(&row))
    }

    /// Compiles the next version of a rule.
    pub(super) async fn compile(
        &self,
        name: &str,
        definition: Definition,
    ) -> Result<Program, ApiError> {
        let earlier =
            self.history(name).ok().and_then(|history| history.definition().ok()?.dialect);
        let compiled = self.blocking(move |_| Program::load(definition.following(earlier)));
        let program = compiled.await.map_err(ApiError::bad_request)?;
        self.check_topics(&program).await?;
        Ok(program)
    }

    /// Adds a rule, or a version of it. `expected` is the version that must be in force; 0 stands for none.
    /// Returns an advice and warnings for its author.
    pub(super) async fn put(
        &self,
        name: &str,
        definition: Definition,
        expected: Option<u64>,
        by: &str,
    ) -> Result<(Option<String>, Vec<String>), ApiError> {
        check_name(name).map_err(ApiError::bad_request)?;
        let program = self.compile(name, definition).await?;
        let selectors = sites::selectors(&self.0.leaves, &program.definition().sites);
        let selectors = selectors.map_err(ApiError::bad_request)?;
        let mut warnings = sites::warnings(&self.0.leaves, &selectors);
        self.check_here(&program)?;
        let _editing = self.0.editing.lock().await;
        warnings.extend(self.check_wiring(name, &program, &selectors).await?);
        let mut history = self.history(name).or_else(|_| self.new_history())?;
        match (expected, history.version()) {
            (Some(0), 1..) => {
                return Err(ApiError::new(
                    409,
                    format!("rule {name} exists; `outpost rule set` replaces it"),
                ));
            }
            (Some(expected), found) if expected != found => {
                return Err(ApiError::new(
                    409,
                    format!("rule {name} has version {found} now, not {expected}; read it again"),
                ));
            }
            _ => {}
        }
        history.push(&program, by, clock::now().wall_ms, random::random_u64());
        history.enabled &= !program.definition().disabled;
        self.store(name, Some(&history)).await?;
        let seat = jobs::seat(&self.0.live.borrow(), &self.0.leaves);
        Ok((program.advice_for_cluster(seat), warnings))
    }

    /// Waits briefly until a shared rule has a runner, so that the answer to a change can name the node.
    pub(super) async fn chosen(&self, name: &str) {
        for _ in 0..CHOICE_LOOKS {
            let name = name.to_owned();
            if !self.briefly(move |running| running.engine.is_choosing(&name)).await {
                return;
            }
            tokio::time::sleep(CHOICE_LOOK_EVERY).await;
        }
    }

    pub(super) async fn set_enabled(&self, name: &str, enabled: bool) -> Result<(), ApiError> {
        let _editing = self.0.editing.lock().await;
        self.store(name, Some(&History { enabled, ..self.history(name)? })).await
    }

    pub(super) async fn remove(&self, name: &str) -> Result<(), ApiError> {
        let _editing = self.0.editing.lock().await;
        self.history(name)?;
        self.store(name, None).await
    }

    /// Rejects a rule that this node would have to run, and cannot.
    fn check_here(&self, program: &Program) -> Result<(), ApiError> {
        if program.definition().runs_on(&self.0.live.borrow().node.name) {
            let sinks = super::sink_names(&self.0.live.borrow());
            program.check_sinks(&sinks).map_err(ApiError::bad_request)?;
            program.check_modules(&self.0.modules.borrow()).map_err(ApiError::bad_request)?;
        }
        Ok(())
    }

    /// Rejects a rule that would publish on a topic of this node's jobs or hardware. Other nodes refuse such results themselves.
    async fn check_topics(&self, program: &Program) -> Result<(), ApiError> {
        if !program.definition().runs_on(&self.0.live.borrow().node.name) {
            return Ok(());
        }
        let topics = program.typical_topics();
        let refusal = self.0.data_thread.with(move |shard, _| {
            topics.iter().find_map(|(number, topic)| Some((*number, shard.reservation(topic)?)))
        });
        match refusal.await.map_err(|why| ApiError::unavailable(why.to_string()))? {
            Some((number, why)) => Err(ApiError::bad_request(format!("action {number}: {why}"))),
            None => Ok(()),
        }
    }

    fn new_history(&self) -> Result<History, ApiError> {
        let rules_max = self.0.live.borrow().rules.rules_max;
        if self.0.registry.read(|table| table.scan(ROWS, None).count()) < rules_max {
            return Ok(History::new());
        }
        let why = format!(
            "the cluster has {rules_max} rules (rules.rules_max); remove one, or raise the key"
        );
        self.0.refused.fetch_add(1, Relaxed);
        tracing::warn!("a rule is refused: {why}");
        Err(ApiError::new(409, why))
    }

    async fn store(&self, name: &str, history: Option<&History>) -> Result<(), ApiError> {
        if self.0.rule_of_hub(name).is_some() {
            return Err(ApiError::new(
                409,
                format!("rule {name} comes from the hub; change it there"),
            ));
        }
        let row = history.map(|history| history.encode().into());
        self.0.registry.write(vec![(key(name), row)]).await.map_err(ApiError::unavailable)?;
        // After a failure, `address_rules` tries again.
        if !self.0.leaves.is_leaf() {
            self.write_site_rows().await;
        }
        let later = |_| {
            ApiError::unavailable(
                "the change is stored, but not in force yet: the data thread restarts",
            )
        };
        self.settle(|_| ()).await.map_err(later)
    }
}

pub(super) fn unknown(name: &str) -> ApiError {
    ApiError::new(404, format!("there is no rule {name:?}; `outpost rule ls` lists them"))
}

fn key(name: &str) -> String {
    format!("{ROWS}{name}")
}
