//! Services of the node that answer requests on topics of their own.
//!
//! ```text
//!  PUBLISH $aws/things/…/update ──▶ shard ──Event::Request { id }──▶ service
//!  PUBACK ◀── shard ◀──Shard::ack_request(id)── service
//! ```
//! A service publishes its answers like any client. Subscribers receive requests too.

/// Unanswered requests to one service. More are rejected with 0x97.
pub(crate) const SERVICE_REQUESTS_MAX: usize = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    /// Shadows, in the topics of AWS IoT.
    Shadows,
}

impl Service {
    /// All services, in the order of their counters.
    pub const ALL: [Self; 1] = [Self::Shadows];

    /// Index of the service's counters.
    pub fn index(self) -> usize {
        self as usize
    }
}

/// The topics of a service: names with this prefix and one of these endings.
struct Topics {
    /// Begins with `$`, so that the first byte tells ordinary topics apart.
    prefix: &'static str,
    endings: &'static [&'static str],
    service: Service,
}

const TOPICS: [Topics; 1] = [
    // `$aws/things/<thing>/shadow[/name/<name>]/{get,update,delete}`. The hub parses the rest.
    Topics {
        prefix: "$aws/things/",
        endings: &["/get", "/update", "/delete"],
        service: Service::Shadows,
    },
];

pub(crate) fn service_of(topic: &str) -> Option<Service> {
    if !topic.starts_with('$') {
        return None;
    }
    let serves = |topics: &&Topics| {
        topic.starts_with(topics.prefix) && topics.endings.iter().any(|end| topic.ends_with(end))
    };
    TOPICS.iter().find(serves).map(|topics| topics.service)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_go_to_the_service_of_their_topic() {
        let check = |topic: &str, service: Option<Service>| {
            assert_eq!(service_of(topic), service, "{topic}");
        };
        check("$aws/things/lamp/shadow/update", Some(Service::Shadows));
        check("$aws/things/lamp/shadow/name/night/get", Some(Service::Shadows));
        check("$aws/things/lamp/shadow/update/accepted", None);
        check("$SYS/things/get", None);
        check("aws/things/lamp/shadow/get", None);
        check("", None);
    }

    #[test]
    fn the_first_byte_tells_topics_of_services_from_ordinary_ones() {
        assert!(TOPICS.iter().all(|topics| topics.prefix.starts_with('$')));
    }
}
