//! The routes for releases, uploads and downloads.

use std::future::ready;
use std::time::Duration;

use actix_web::http::header::{CONTENT_RANGE, ContentRangeSpec};
use actix_web::web::{self, Data, Path, Payload, Query, ServiceConfig};
use actix_web::{HttpRequest, HttpResponse};
use futures_util::StreamExt as _;
use outpost_api::features::firmware::{
    AddRelease, AnnouncedRelease, FirmwareSlice, ListReleases, MissingFile, ReleaseFile,
    ReleaseInfo, ReleaseList, ReleaseSites, RemoveRelease, RemovedRelease, SendRelease,
    SentRelease, UploadFirmware, UploadedFirmware,
};
use outpost_images::{Change, Error, Listed, Missing};
use outpost_release::{Digest, File};
use outpost_rollouts::Rollouts;
use outpost_sites::Kind;

use super::Releases;
use crate::http::AuditDetail;
use crate::http::error::{self, ApiError, Body, BodyMax, method_not_allowed};
use crate::http::typed::{self, answer, answer_with};

/// The rest of a refused upload is read for this time. Most clients read the reason only after sending all.
const DRAIN_FOR: Duration = Duration::from_secs(10);

pub(super) fn all(api: &mut ServiceConfig) {
    let only = method_not_allowed;
    api.service(
        web::resource("/firmware/{sha256}/{name}")
            .get(download)
            .head(download)
            .default_service(only("GET, HEAD")),
    )
    .service(web::resource("/api/v1/firmware").get(list).default_service(only("GET")))
    .service(web::resource("/api/v1/firmware/releases").post(add).default_service(only("POST")))
    .service(
        web::resource("/api/v1/firmware/releases/{id}")
            .delete(remove)
            .default_service(only("DELETE")),
    )
    .service(
        web::resource("/api/v1/firmware/releases/{id}/sites")
            .put(send)
            .default_service(only("PUT")),
    )
    .service(
        web::resource("/api/v1/firmware/files/{sha256}").put(upload).default_service(only("PUT")),
    );
}

/// Whether a request to the file route names a public file, or has the file's ticket.
pub(super) fn has_ticket(request: &HttpRequest) -> bool {
    let ticket = request.query_string().split('&').find_map(|pair| pair.strip_prefix("ticket="));
    request.app_data::<Data<Releases>>().zip(file_of(request)).is_some_and(
        |(releases, (sha256, name))| {
            matches!(releases.images.catalog().lookup(sha256, &name, ticket), Some((_, true)))
        },
    )
}

fn file_of(request: &HttpRequest) -> Option<(Digest, String)> {
    let (sha256, name) =
        request.match_info().as_str().strip_prefix("/firmware/")?.split_once('/')?;
    // The router decodes the other characters of a name.
    Some((sha256.parse().ok()?, name.replace("%2B", "+").replace("%2b", "+")))
}

async fn download(
    releases: Data<Releases>,
    request: HttpRequest,
) -> Result<HttpResponse, ApiError> {
    let catalog = releases.images.catalog();
    let found = file_of(&request).and_then(|(sha256, name)| catalog.lookup(sha256, &name, None));
    let (file, _) = found
        .ok_or_else(|| ApiError::new(404, "no release that this node trusts has this file"))?;
    Ok(releases.images.serve(&request, file, None))
}

async fn list(releases: Data<Releases>) -> HttpResponse {
    let images = &releases.images;
    let inventory = images.inventory(releases.date_ms());
    let catalog = images.catalog();
    answer::<ListReleases>(&ReleaseList {
        releases: inventory.releases.into_iter().map(|listed| shown(&releases, listed)).collect(),
        keys: catalog.trust.keys.iter().map(ToString::to_string).collect(),
        url: images.base_url(),
        signatures_min: catalog.trust.signatures_min as u64,
        stored_bytes: inventory.stored_bytes,
        store_bytes_max: inventory.store_bytes_max,
        downloads: inventory.downloads,
    })
}

fn shown(releases: &Releases, listed: Listed) -> ReleaseInfo {
    let images = &releases.images;
    let release = listed.release;
    let file = |file: &File| ReleaseFile {
        name: file.name.clone(),
        size: file.size,
        sha256: file.sha256.to_string(),
        public: file.public,
        path: images.path(file),
    };
    ReleaseInfo {
        sites: releases.sites_of(&listed.id),
        id: listed.id,
        name: release.name.clone(),
        version: release.version.clone(),
        requires: release.requires.clone(),
        floor: release.floor.clone(),
        expires_s: release.expires_s,
        signed_s: release.signed_s,
        signers: listed.signers.iter().map(ToString::to_string).collect(),
        state: listed.state.to_owned(),
        reason: listed.reason,
        bytes: release.bytes(),
        held_bytes: listed.held_bytes,
        files: release.files.iter().map(file).collect(),
    }
}

async fn add(
    releases: Data<Releases>,
    body: Body,
    limit: Data<BodyMax>,
) -> Result<HttpResponse, ApiError> {
    let body = error::body(body, **limit)?;
    let text = outpost_security::text::decode(&body)
        .map_err(|why| ApiError::bad_request(format!("this is no valid release: {why}")))?;
    releases.follow_keys().await;
    releases
        .trust
        .lock()
        .as_ref()
        .map_err(|why| ApiError::unavailable(format!("firmware.keys_file: {why}")))?;
    let _changing = releases.changing.lock().await;
    let announced = releases.images.announce(text.as_bytes(), releases.date_ms()).await;
    let (id, missing) = announced.map_err(|why| refusal(&releases, &why))?;
    let (status, outcome) = if missing.is_empty() {
        write(&releases, releases.images.addition(text.as_bytes(), releases.date_ms())).await?;
        (201, "added")
    } else {
        (202, "announced")
    };
    let file = |Missing { name, sha256, size, offset }| MissingFile {
        name,
        sha256: sha256.to_string(),
        size,
        offset,
    };
    let detail = format!("{id} {outcome}");
    let missing = missing.into_iter().map(file).collect();
    let mut response = answer_with::<AddRelease>(status, &AnnouncedRelease { id, missing });
    response.extensions_mut().insert(AuditDetail(detail));
    Ok(response)
}

async fn remove(
    releases: Data<Releases>,
    rollouts: Data<Rollouts>,
    id: Path<String>,
) -> Result<HttpResponse, ApiError> {
    let _changing = releases.changing.lock().await;
    let warnings = rollouts.removal_warnings(&id);
    let address = (!releases.sites_of(&id).is_empty()).then(|| (Kind::Release.key(&id), None));
    let rows = releases.images.removal(&id).await;
    write(&releases, rows.map(|rows| rows.into_iter().chain(address).collect())).await?;
    warnings.iter().for_each(|warning| tracing::warn!("firmware: {warning}"));
    Ok(answer::<RemoveRelease>(&RemovedRelease { removed: id.into_inner(), warnings }))
}

async fn send(
    releases: Data<Releases>,
    id: Path<String>,
    body: Body,
    limit: Data<BodyMax>,
) -> Result<HttpResponse, ApiError> {
    let ReleaseSites { sites } = typed::json(&error::body(body, **limit)?)?;
    let selectors =
        crate::sites::selectors(&releases.leaves, &sites).map_err(ApiError::bad_request)?;
    let _changing = releases.changing.lock().await;
    let catalog = releases.images.catalog();
    let release = catalog.trusted(&id).map_err(|why| ApiError::new(404, format!("{id}: {why}")))?;
    write(&releases, Ok(vec![super::sites::address(release, &selectors)])).await?;
    let warnings = crate::sites::warnings(&releases.leaves, &selectors);
    let mut response =
        answer::<SendRelease>(&SentRelease { sites: releases.sites_of(&id), warnings });
    response.extensions_mut().insert(AuditDetail(format!("{id} to [{}]", sites.join(" "))));
    Ok(response)
}

async fn upload(
    releases: Data<Releases>,
    request: HttpRequest,
    sha256: Path<String>,
    query: Query<FirmwareSlice>,
    body: Payload,
) -> Result<HttpResponse, ApiError> {
    let sha256: Digest = sha256.parse().map_err(ApiError::bad_request)?;
    let FirmwareSlice { offset, end } = slice(&request, query.into_inner())?;
    // A broken connection ends the body, which is then reported as truncated.
    let mut body = body.scan((), |(), bytes| ready(bytes.ok())).fuse();
    let held = releases.images.upload(sha256, offset, end, &mut body).await;
    let _ = tokio::time::timeout(DRAIN_FOR, body.count()).await;
    let offset = held.map_err(|why| refusal(&releases, &why))?;
    Ok(answer::<UploadFirmware>(&UploadedFirmware { offset }))
}

/// The part of the file in the body. `Content-Range` and the query must not contradict each other.
fn slice(request: &HttpRequest, query: FirmwareSlice) -> Result<FirmwareSlice, ApiError> {
    let Some(header) = request.headers().get(CONTENT_RANGE) else { return Ok(query) };
    let Ok(ContentRangeSpec::Bytes { range: Some((offset, last)), .. }) =
        header.to_str().unwrap_or_default().parse()
    else {
        return Err(ApiError::bad_request("write Content-Range like `bytes 0-1048575/5000000`"));
    };
    let end = Some(last.saturating_add(1));
    if ![0, offset].contains(&query.offset) || ![None, end].contains(&query.end) {
        return Err(ApiError::bad_request(
            "Content-Range and the query name different parts of the file; give only one of them",
        ));
    }
    Ok(FirmwareSlice { offset, end })
}

async fn write(
    releases: &Data<Releases>,
    rows: Result<Vec<Change>, Error>,
) -> Result<(), ApiError> {
    let rows = rows.map_err(|why| refusal(releases, &why))?;
    releases.registry.check_own(&rows, "the release")?;
    releases.registry.write(rows).await.map_err(ApiError::unavailable)?;
    releases.reload().await;
    Ok(())
}

fn refusal(releases: &Releases, why: &Error) -> ApiError {
    releases.images.note_refusal(why);
    ApiError::new(why.status(), why.to_string())
}
