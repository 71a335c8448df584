//! A leaf counts the bytes of its link by month, and compares their forecast with its budget.

use outpost_problems::ListedProblem;
use outpost_problems::features::over_budget;
use outpost_sites::MonthlyBytes;
use outpost_store::{Op, Space, Store as _};

use super::Sites;

/// The key of a leaf's [`MonthlyBytes`] in `Space::Meta`.
const MONTH_ROW: &str = "leaf-month";

impl Sites {
    pub(super) fn stored_month(&self) -> MonthlyBytes {
        let row = self.stored(MONTH_ROW);
        MonthlyBytes::new(
            row.as_deref(),
            self.link_bytes(),
            self.data_thread.clock().time().mono_ms,
        )
    }

    pub(super) fn count_bytes(&self, month: &mut MonthlyBytes) {
        let time = self.data_thread.clock().time();
        let date_ms = time.date.unix_ms();
        month.count(
            self.link_bytes(),
            time.mono_ms,
            (!time.date.is_uncertain()).then_some(date_ms),
        );
        if let Some((row, store)) = month.poll_row().zip(self.store.upgrade()) {
            // A store that cannot write is a problem of its own, and the next row has these bytes too.
            _ = store.submit(vec![Op::Put(Space::Meta, MONTH_ROW.into(), row.into())]);
        }
        *self.month.lock() = Some((month.used(), month.forecast(date_ms)));
    }

    pub(super) fn budget_problem(&self) -> Option<ListedProblem> {
        let (used, forecast) = (*self.month.lock())?;
        over_budget(used, forecast, self.leaves.own()?.metering.budget_bytes)
    }

    fn link_bytes(&self) -> u64 {
        self.leaves.cluster().map_or(0, |cluster| cluster.uplink_bytes())
    }
}
