//! Attaches [`Modules`] to the supervision tree, the metrics and the list of problems.

use std::future::ready;
use std::sync::atomic::Ordering;

use actix_web::web::{Data, ServiceConfig};
use outpost_actors::tree::ChildSpec;
use outpost_model::Meter;
use outpost_wasm::rows::{MODULES_MAX, ROWS};
use outpost_wasm::{Entry, LoadError};

use super::{LOADED_ROWS, Modules, routes};
use crate::config::{Checks, Config};
use crate::feature::{Configured, Feature};
use crate::http::BoxFuture;

const ROLE: &str = "modules";

impl Configured for Modules {
    fn check(config: &Config, checks: &mut Checks<'_>) {
        if let Err(why) = config.modules.read().keys {
            checks.absent("modules.keys_file", why);
        }
    }
}

impl Feature for Modules {
    fn name(&self) -> &'static str {
        "module"
    }

    fn late_children(&self) -> Vec<ChildSpec> {
        let modules = self.clone();
        vec![ChildSpec::task(ROLE, move || modules.clone().follow()).with_role(ROLE)]
    }

    fn routes(&self, api: &mut ServiceConfig) {
        routes::all(api.app_data(Data::new(self.clone())));
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        self.record(meter);
        Box::pin(ready(()))
    }

    fn failing(&self) -> BoxFuture<'_, Vec<(String, String)>> {
        let catalog = self.current();
        let rejected = catalog.entries().iter().filter_map(|(name, entry)| {
            let why = entry.rejection.as_ref().filter(|why| **why != LoadError::NoKeys)?;
            Some((format!("module {name}"), format!("version {}: {why}", entry.latest)))
        });
        let keys = self.settings().keys.err().map(|why| ("module key file".to_owned(), why));
        Box::pin(ready(rejected.chain(keys).chain(self.overflow()).collect()))
    }
}

impl Modules {
    fn record(&self, meter: &mut dyn Meter) {
        let catalog = self.current();
        let count = |state| catalog.entries().values().filter(|one| one.state() == state).count();
        meter.set_by("modules.stored", "state", Entry::STATES.map(|state| (state, count(state))));
        let refused = self.0.refused.iter().map(|count| count.load(Ordering::Relaxed));
        meter.set_by(
            "modules.refused_total",
            "reason",
            LoadError::REASONS.into_iter().zip(refused),
        );
        meter.set("modules.calls_total", catalog.totals().calls());
        meter.set("modules.failures_total", catalog.totals().failures());
    }

    fn overflow(&self) -> Option<(String, String)> {
        self.0.registry.read(|table| table.scan(ROWS, None).nth(LOADED_ROWS).map(drop))?;
        let cause = format!(
            "the cluster has far more than {MODULES_MAX} modules (MODULES_MAX), and the last names are not loaded; remove some"
        );
        Some(("module name limit".to_owned(), cause))
    }
}
