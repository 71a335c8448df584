//! Firmware releases and their files.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{AnyFile, Binary};

routes! {
    "Firmware";
    /// List the releases with their state on this node.
    ListReleases = GET "/api/v1/firmware" for Viewer {
        answer: ReleaseList,
    }
    /// Add a signed release.
    /// The body is a file from `outpost firmware add --out`. After 202, upload the missing files and send the release again.
    AddRelease = POST "/api/v1/firmware/releases" for Operator {
        body: Value,
        answer: AnnouncedRelease,
        status: [201, 202],
        errors: [404, 409, 507],
    }
    /// Remove a release and its files from all nodes.
    /// The id is like `pump-os@2.0`.
    RemoveRelease = DELETE "/api/v1/firmware/releases/{id}" for Operator {
        answer: RemovedRelease,
        errors: [404, 409, 507],
    }
    /// Address a release to leaves. Leaves that no longer match delete it.
    SendRelease = PUT "/api/v1/firmware/releases/{id}/sites" for Operator {
        body: ReleaseSites,
        answer: SentRelease,
        errors: [404],
    }
    /// Upload a missing file of an announced release, or a part of the file.
    /// A part begins and ends at a multiple of 1 MiB, or at the end of the file. Name it in the query or in `Content-Range`.
    UploadFirmware = PUT "/api/v1/firmware/files/{sha256}" for Operator {
        query: FirmwareSlice,
        headers: ["Content-Range"],
        body: Binary,
        answer: UploadedFirmware,
        errors: [404, 409, 507],
    }
    /// Download a file of a release.
    /// A public file needs no credentials, nor does a URL with the file's ticket.
    DownloadFirmware = GET "/firmware/{sha256}/{name}" for Viewer, devices {
        query: FirmwareTicket,
        headers: ["Range", "If-Range", "If-Match", "If-None-Match"],
        answer: AnyFile,
        status: [200, 206],
        other: [304 => crate::Nothing, 412 => crate::Nothing, 416 => crate::Nothing],
        errors: [404],
        tolerant: true,
    }
    /// Get the headers of a download.
    InspectFirmware = HEAD "/firmware/{sha256}/{name}" for Viewer, devices {
        query: FirmwareTicket,
        headers: ["Range", "If-Range", "If-Match", "If-None-Match"],
        status: [200, 206, 304, 412, 416],
        errors: [404],
        tolerant: true,
    }
}

queries! {
    pub struct FirmwareSlice {
        /// The position of the body's first byte in the file.
        #[serde(default)]
        pub offset: u64,
        /// The position behind the body's last byte. Left out: the size of the file.
        pub end: Option<u64>,
    }

    pub struct FirmwareTicket {
        /// Replaces credentials. The `path` of a file in the list of releases has it.
        pub ticket: Option<String>,
    }
}

requests! {
    pub struct ReleaseSites {
        /// Selectors such as `site-7` or `region=north`. They replace the present ones.
        pub sites: Vec<String>,
    }
}

answers! {
    pub struct SentRelease {
        pub sites: Vec<String>,
        /// One sentence for each selector that matches no site.
        pub warnings: Vec<String>,
    }

    pub struct ReleaseList {
        pub releases: Vec<ReleaseInfo>,
        /// The public keys whose signatures this node trusts.
        pub keys: Vec<String>,
        /// `firmware.url`.
        pub url: Option<String>,
        pub signatures_min: u64,
        pub stored_bytes: u64,
        pub store_bytes_max: u64,
        /// Downloads that are running.
        pub downloads: u64,
    }

    pub struct ReleaseInfo {
        /// Like `pump-os@2.0`.
        pub id: String,
        pub name: String,
        pub version: String,
        /// Attributes of a device, each with its allowed values.
        #[serde(rename = "for")]
        pub requires: BTreeMap<String, Vec<String>>,
        /// Lower versions of this name are never offered again.
        pub floor: Option<String>,
        /// Seconds since 1970.
        pub expires_s: Option<u64>,
        /// Seconds since 1970.
        pub signed_s: u64,
        pub signers: Vec<String>,
        /// `ready`, `incomplete`, `expired`, `below_floor` or `untrusted`.
        pub state: String,
        /// The reason why the release is not offered.
        pub reason: Option<String>,
        pub bytes: u64,
        /// The bytes that this node has.
        pub held_bytes: u64,
        pub files: Vec<ReleaseFile>,
        /// Selectors of the leaves that get the release.
        pub sites: Vec<String>,
    }

    pub struct ReleaseFile {
        pub name: String,
        pub size: u64,
        pub sha256: String,
        pub public: bool,
        /// The path and query under which each node serves the file without credentials.
        pub path: String,
    }

    pub struct RemovedRelease {
        pub removed: String,
        /// One sentence for each rollout that will miss the release, for example in an undo.
        #[serde(default)]
        pub warnings: Vec<String>,
    }

    pub struct AnnouncedRelease {
        pub id: String,
        /// Empty: the release is stored.
        pub missing: Vec<MissingFile>,
    }

    pub struct MissingFile {
        pub name: String,
        pub sha256: String,
        pub size: u64,
        /// The upload continues here.
        pub offset: u64,
    }

    pub struct UploadedFirmware {
        /// The bytes of the file that are on disk.
        pub offset: u64,
    }
}

list_field!(ReleaseList.releases);
