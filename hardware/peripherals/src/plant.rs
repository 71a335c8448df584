//! The seam between the rules of a node and its wired devices. Inputs and outputs have names such as `tank/level`.

use outpost_model::Reading;

/// The wired devices of one node. No call waits for a device or for the disk.
pub trait Plant: Send + Sync {
    /// The newest reading of a resource, and the label of its value. The error says why there is no such resource.
    fn read(&self, input: &str) -> Result<(Reading, Option<String>), String>;

    /// The reason why a rule cannot hold an output.
    fn check_hold(&self, output: &str, rule: &str) -> Result<(), String>;

    /// The reason why a command on this topic would reach no writable resource. The topics of other devices pass.
    fn check_command(&self, topic: &str) -> Result<(), String>;

    /// Replaces the holders among the rules. An output without a holder returns to its safe value, and is then released.
    fn set_holders(&self, holders: Vec<Holder>);

    /// Replaces the outputs that an actor holds. Its name is that of its mailbox.
    fn set_outputs_of_actor(&self, actor: &str, outputs: &[String]);

    /// Takes one evaluation of a holder, which counts for so long.
    fn hold(&self, output: &str, rule: &str, demand: Demand, lease_ms: u64) -> Result<(), String>;

    /// Whether a command is the safe value of its output. `None`: the topic is that of no wired output.
    fn is_safe(&self, topic: &str, payload: &[u8]) -> Option<bool>;

    /// The rules whose last command a pin has lost since the last call.
    fn take_resets(&self) -> Vec<String>;
}

/// A rule or an actor that holds an output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    pub output: String,
    /// The name of the rule, or of the actor's mailbox.
    pub rule: String,
    /// The node writes the value again whenever the unit leaves it.
    pub insists: bool,
    pub is_enabled: bool,
}

/// The result of one evaluation of a holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Demand<V = String> {
    Value(V),
    /// The last value stays. At first, that is the safe one.
    Keep,
    /// The holder cannot decide, for this reason.
    Safe(String),
}

/// A node without wired devices.
#[derive(Debug, Clone, Copy)]
pub struct NoPlant;

const NO_DEVICES: &str = "this build has no wired devices";

impl Plant for NoPlant {
    fn read(&self, _: &str) -> Result<(Reading, Option<String>), String> {
        Err(NO_DEVICES.to_owned())
    }

    fn check_hold(&self, _: &str, _: &str) -> Result<(), String> {
        Err(NO_DEVICES.to_owned())
    }

    fn check_command(&self, _: &str) -> Result<(), String> {
        Ok(())
    }

    fn set_holders(&self, _: Vec<Holder>) {}

    fn set_outputs_of_actor(&self, _: &str, _: &[String]) {}

    fn hold(&self, _: &str, _: &str, _: Demand, _: u64) -> Result<(), String> {
        Err(NO_DEVICES.to_owned())
    }

    fn is_safe(&self, _: &str, _: &[u8]) -> Option<bool> {
        None
    }

    fn take_resets(&self) -> Vec<String> {
        Vec::new()
    }
}

/// A holder in a sentence: `rule fill`, or `actor pump` for `$actor/pump`.
pub fn holder_in_words(name: &str) -> String {
    name.strip_prefix("$actor/").map_or_else(|| format!("rule {name}"), |it| format!("actor {it}"))
}

/// The device and the resource of a name such as `tank/level`.
pub fn split_name(name: &str) -> Result<(&str, &str), String> {
    let is_level = |level: &str| !level.is_empty() && !level.contains(['/', '+', '#']);
    let levels = name.split_once('/').filter(|(device, last)| is_level(device) && is_level(last));
    levels.ok_or_else(|| format!("{name:.80?} is no wired value; write DEVICE/RESOURCE"))
}
