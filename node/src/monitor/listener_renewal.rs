//! Renews the certificates of the listeners and of the API, if the node's own CA has issued them.

use std::collections::BTreeSet;

use outpost_cluster::listener_ca::OwnCertificate;
use outpost_security::listener_renewal::successor;
use tracing::info;

use crate::config::Config;
use crate::health::certificates::{Validity, date};
use crate::mqtt::listen::listeners::Listeners;
use crate::system::clock;

/// The result of the last look at the files.
#[derive(Clone, Default)]
pub(crate) struct ListenerRenewal {
    /// The certificates that were in use. `None` before the first look.
    seen: Option<Vec<Validity>>,
    /// The CA that ends first.
    pub(super) ca: Option<Validity>,
    /// The cause, while a renewal is due and fails.
    pub(super) failure: Option<String>,
}

impl ListenerRenewal {
    /// Reads the CA's key only if a certificate is new or due. Blocks on files.
    pub(super) fn look(self, config: &Config, listeners: &Listeners, now_s: i64) -> Self {
        let next = |dates| successor(dates, now_s, clock::is_synchronized());
        let in_use = listeners.validities();
        let is_due = in_use.iter().any(|one| next((one.from_s, one.until_s)).is_some());
        if !is_due && self.seen.as_ref() == Some(&in_use) {
            return self;
        }
        let of_listeners = config.listener.iter().filter_map(|listener| listener.cert.as_ref());
        let paths: BTreeSet<_> = of_listeners.chain(&config.listen.http.cert).collect();
        let mut result = Self { seen: Some(in_use), ..Self::default() };
        for path in paths {
            let Some(own) = OwnCertificate::read(path) else { continue };
            let part = "CA of the listeners".to_owned();
            let ca =
                own.ca_validity_s().map(|(from_s, until_s)| Validity { part, from_s, until_s });
            result.ca = result.ca.take().into_iter().chain(ca).min_by_key(|ca| ca.until_s);
            let Some(dates) = next(own.validity_s) else { continue };
            match own.renew(dates) {
                Ok(()) => {
                    info!("renewed {}; it is valid until {}", path.display(), date(dates.1));
                    listeners.reload();
                }
                Err(why) => {
                    result.failure = Some(format!(
                        "is due for renewal: {why}; let the node write to that folder, or run `outpost cert server`"
                    ));
                }
            }
        }
        result
    }
}
