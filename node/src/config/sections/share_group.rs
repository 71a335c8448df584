//! The keys of `[[share_group]]`.

use crate::config::schema::Rule::Required;
use crate::config::schema::section;

section! {
    /// A share group that exists without a member. Its messages of QoS 1 and 2 wait on disk, so members need no persistent
    /// sessions. The limits of its backlog are `limits.queue_messages_max` and `queue_bytes_max` for each member.
    pub struct ShareGroup {
        /// The filter as members subscribe to it, such as `$share/workers/jobs/#`.
        pub filter: String = "$share/workers/jobs/#".into(), if Required;
    }
}
