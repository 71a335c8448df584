//! The checks of `[[bridge]]`.

use std::collections::BTreeSet;

use super::{BRIDGES_MAX, Settings};
use crate::config::{Checks, Config};

/// Checks each entry on its own, so that each issue has its place.
pub(super) fn check(config: &Config, checks: &mut Checks<'_>) {
    let mut names = BTreeSet::new();
    for (index, bridge) in config.bridge.iter().enumerate() {
        let key = format!("bridge[{index}]");
        // A missing key has its own issue already.
        let missing = checks.has_issue(&key);
        let packet_max = config.listen.mqtt.packet_max_bytes;
        match Settings::new(bridge, &config.node.name, packet_max) {
            _ if missing => {}
            Err(wrong) => wrong.into_iter().for_each(|one| {
                checks.wrong(&format!("{key}.{}", one.key), one.why, one.help);
            }),
            Ok(settings) => settings.broker.missing_files().into_iter().for_each(|one| {
                checks.absent(&format!("{key}.{}", one.key), one.why);
            }),
        }
        let pair = bridge.certfile.as_deref().zip(bridge.keyfile.as_deref());
        checks.client_files(&key, bridge.cafile.as_deref(), pair);
        if !names.insert(&bridge.name) && !missing {
            checks.wrong(&format!("{key}.name"), format!("{:?} is there twice", bridge.name), "");
        }
    }
    let count = config.bridge.len();
    if count > BRIDGES_MAX {
        let text = format!("there are {count} bridges, the limit is {BRIDGES_MAX}");
        checks.wrong("bridge", text, "");
    }
}
