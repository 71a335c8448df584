//! The fixed URL of a device for the updaters of ESP32 and ESP8266, and the images for Tasmota.

use serde_json::Value;

use crate::{AnyFile, Text};

routes! {
    "ESP updaters";
    /// Download the image that a rollout offers to a device.
    /// The answer is 304 without an offer. The request may name the device's version in `x-ESP32-version`, `x-ESP8266-version` or the query.
    CheckForUpdate = GET "/ota/{device}" for Operator, devices {
        query: UpdateCheck,
        headers: ["Range", "If-None-Match", "x-ESP32-version", "x-ESP8266-version"],
        answer: AnyFile,
        status: [200, 206],
        other: [304 => crate::Nothing, 416 => crate::Nothing],
        tolerant: true,
    }
    /// Get the headers of the offered image.
    InspectUpdate = HEAD "/ota/{device}" for Operator, devices {
        query: UpdateCheck,
        status: [200, 206, 304, 416],
        tolerant: true,
    }
    /// Download the offered image at the path that the manifest names.
    DownloadUpdate = GET "/ota/{device}/firmware.bin" for Operator, devices {
        query: UpdateCheck,
        headers: ["Range", "If-None-Match", "x-ESP32-version", "x-ESP8266-version"],
        answer: AnyFile,
        status: [200, 206],
        other: [304 => crate::Nothing, 416 => crate::Nothing],
        tolerant: true,
    }
    /// Get the headers of the offered image at the path that the manifest names.
    InspectUpdateFile = HEAD "/ota/{device}/firmware.bin" for Operator, devices {
        query: UpdateCheck,
        status: [200, 206, 304, 416],
        tolerant: true,
    }
    /// Get the MD5 of the offered image, for ESPHome's `md5_url`.
    GetUpdateMd5 = GET "/ota/{device}/firmware.md5" for Operator, devices {
        query: UpdateCheck,
        answer: Text,
        other: [304 => crate::Nothing],
        tolerant: true,
    }
    /// Get the manifest for ESPHome's `update` platform.
    GetUpdateManifest = GET "/ota/{device}/manifest.json" for Operator, devices {
        query: UpdateCheck,
        answer: UpdateManifest,
        tolerant: true,
    }
    /// Download an image at the URL that the node has sent to a Tasmota device.
    /// The ticket replaces credentials. A name with `minimal` selects the release's file with that word.
    DownloadTasmota = GET "/tasmota/{ticket}/{name}" for Viewer {
        headers: ["Range"],
        answer: AnyFile,
        status: [200, 206],
        other: [304 => crate::Nothing, 416 => crate::Nothing],
        errors: [404],
        tolerant: true,
    }
}

queries! {
    /// Further parameters are attributes of the device, for releases with `--for`.
    pub struct UpdateCheck {
        /// The version that the device runs.
        pub version: Option<String>,
        /// The name of the releases that the device runs.
        pub release_name: Option<String>,
        /// Like `ESP32-C3`. The manifest then has the build for this chip only.
        pub chip: Option<String>,
        /// The device's key, for clients that cannot send Basic credentials.
        pub key: Option<String>,
    }
}

answers! {
    pub struct UpdateManifest {
        pub name: String,
        /// Empty without an offer.
        pub version: String,
        /// One for each family of chips, like `{"chipFamily": "ESP32", "ota": {"path": "firmware.bin", "md5": "…"}}`.
        pub builds: Vec<Value>,
    }
}
