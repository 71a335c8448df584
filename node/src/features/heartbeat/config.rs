//! Checks the section `[heartbeat]`.

use outpost_model::topic::check_name;

use crate::config::Checks;
use crate::config::sections::heartbeat::Heartbeat;

impl Heartbeat {
    pub(super) fn topic_of(&self, id: &str) -> String {
        self.topic.replace("%u", id)
    }

    pub(super) fn check(&self, checks: &mut Checks<'_>) {
        let with_name: Vec<_> = self.topic.split('/').filter(|level| level.contains('%')).collect();
        let why = match check_name(&self.topic) {
            Err(why) => format!("the topic {why}"),
            Ok(()) if self.topic.starts_with(['$', '%']) => {
                "the topic begins with $ or %u".to_owned()
            }
            Ok(()) if with_name != ["%u"] => "the topic needs exactly one level %u".to_owned(),
            Ok(()) => return,
        };
        checks.wrong("heartbeat.topic", why, "write it like \"dev/%u/status\"");
    }
}
