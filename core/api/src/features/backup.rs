//! The rows of the store, for `outpost backup`.

use crate::Binary;

routes! {
    "Backup";
    /// Copy all rows of the store as they are at this moment.
    /// `outpost backup` calls this route, and adds the node's files. An answer that breaks off is no backup.
    CopyStore = POST "/api/v1/backup/store" for Admin {
        query: CopyStoreQuery,
        answer: Binary,
        errors: [409],
    }
}

queries! {
    pub struct CopyStoreQuery {
        /// The request is refused when the node has another data directory.
        pub data_dir: Option<String>,
    }
}

answers! {}
