//! The problems that a leaf reports to the members.

use super::NodeBackend;
use crate::http::backend::Backend as _;

/// A certificate that ends within this time needs a person, unless the cluster renews it.
const CERTIFICATE_NOTICE_S: i64 = 14 * 24 * 3_600;

impl NodeBackend {
    /// All that `outpost status` shows as wrong, as part and cause. The members see the state of the link themselves.
    pub(crate) fn site_problems(&self) -> Vec<(String, String)> {
        let health = self.health();
        let mut all = Vec::new();
        if health.store != "ok" {
            all.push(("store".to_owned(), health.store));
        }
        let problems = health.problems.into_iter().filter(|it| !it.part.starts_with("seed "));
        all.extend(problems.map(|problem| (problem.part, problem.cause)));
        let shortages = health.modes.into_iter().filter(|it| it.mode.starts_with("short_of_"));
        all.extend(shortages.map(|mode| (mode.mode, format!("{}: {}", mode.part, mode.cause))));
        for (part, left_s) in self.certificates.seconds_left(&self.clock) {
            let left_s =
                left_s.as_i64().filter(|left_s| (0..CERTIFICATE_NOTICE_S).contains(left_s));
            if let Some(left_s) = left_s.filter(|_| part != "cluster") {
                let days = left_s / (24 * 3_600) + 1;
                let time = if days == 1 { "a day".to_owned() } else { format!("{days} days") };
                all.push((format!("certificate of {part}"), format!("ends within {time}")));
            }
        }
        all
    }
}
