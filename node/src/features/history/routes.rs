//! The routes for the history. They share their parameters, and the check of input has refused those that a route lacks.

use std::io;

use actix_web::http::header::CONTENT_DISPOSITION;
use actix_web::web::{self, Bytes, Data, ReqData, ServiceConfig};
use actix_web::{HttpRequest, HttpResponse};
use futures_util::{StreamExt as _, stream};
use outpost_api::PAGE_DEFAULT;
use outpost_api::features::history::{
    HistoryStatus, ListHistoryFields, ListLastValues, ListRecorded, PlotDevices, PlotHistory,
    RecordedMessages, ShowHistory,
};
use outpost_history::answers::Parts;
use outpost_history::{
    Csv, Cursor, HISTORY_FIELDS_MAX, HISTORY_PAGE_MAX, Query, Question, Selection, parse_time_ms,
    series_for, utc,
};
use outpost_security::api::ApiRole;

use super::Shared;
use crate::http::Caller;
use crate::http::error::{ApiError, method_not_allowed};
use crate::http::typed::answer;

const DAY_MS: u64 = 86_400_000;

/// An overview chooses among so many series of a device.
const OVERVIEW_SERIES: usize = 4;

type Reply = Result<HttpResponse, ApiError>;

/// The parameters of a request. They are pairs, because `field` and `device` may be repeated.
struct Asked {
    history: Data<Shared>,
    pairs: Vec<(String, String)>,
    selection: Selection,
}

/// A download between two of its pages.
struct Export {
    asked: Asked,
    csv: Csv,
    after: Option<String>,
    remarks: Vec<String>,
}

pub(super) fn all(api: &mut ServiceConfig) {
    let only_get = || method_not_allowed("GET");
    api.service(web::resource("/api/v1/history").get(status).default_service(only_get()))
        .service(web::resource("/api/v1/history/messages").get(read).default_service(only_get()))
        .service(web::resource("/api/v1/history/csv").get(read).default_service(only_get()))
        .service(web::resource("/api/v1/history/series").get(read).default_service(only_get()))
        .service(web::resource("/api/v1/history/fields").get(read).default_service(only_get()))
        .service(web::resource("/api/v1/history/overview").get(read).default_service(only_get()))
        .service(web::resource("/api/v1/history/last").get(read).default_service(only_get()));
}

async fn status(history: Data<Shared>) -> HttpResponse {
    let figures = history.figures.lock().clone();
    let keys = history.live.borrow().history.clone();
    answer::<ShowHistory>(&HistoryStatus {
        topics: keys.topics,
        bytes: figures.bytes,
        limit_bytes: figures.limit_bytes,
        files: figures.files,
        oldest_ms: figures.oldest_ms,
        messages_days: keys.messages_days,
        summaries_days: keys.summaries_days,
        problem: figures.problem,
    })
}

/// One handler for all queries, because each handler adds much code to the program.
async fn read(history: Data<Shared>, request: HttpRequest, caller: ReqData<Caller>) -> Reply {
    let asked = Asked::new(history, request.query_string())?;
    let pattern = request.match_pattern().unwrap_or_default();
    let route = pattern.rsplit('/').next().unwrap_or_default();
    if route != "overview" {
        asked.one("device")?;
    }
    if caller.role() == Some(ApiRole::Viewer) {
        check_viewer(&asked.selection)?;
    }
    let parts = asked.ask(asked.question(route)?).await?;
    Ok(match route {
        "csv" => export(asked, parts.messages())?,
        "series" => answer::<PlotHistory>(&parts.plot().map_err(ApiError::bad_request)?),
        "fields" => answer::<ListHistoryFields>(&parts.fields().map_err(ApiError::bad_request)?),
        "overview" => answer::<PlotDevices>(&parts.overview()),
        "last" => answer::<ListLastValues>(&parts.last_values()),
        _ => answer::<ListRecorded>(&parts.messages()),
    })
}

/// A viewer gets the readings of devices. A topic could select commands too, whose numbers may be secret.
fn check_viewer(selection: &Selection) -> Result<(), ApiError> {
    if selection.topic.is_some() {
        return Err(ApiError::new(403, "a topic needs the role operator; a viewer names a device"));
    }
    if selection.devices.is_empty() {
        return Err(ApiError::bad_request("a viewer names a device, as in device=pump-07"));
    }
    Ok(())
}

/// Each page is read when the client has taken the one before.
fn export(asked: Asked, first: RecordedMessages) -> Reply {
    let (csv, heading) = Csv::begin(&asked.all("field"), &first.messages);
    let mut export = Export { asked, csv, after: None, remarks: Vec::new() };
    let is_empty = first.messages.is_empty();
    let text = heading + &export.rows(first);
    let mut response = HttpResponse::Ok();
    response.content_type("text/csv; charset=utf-8");
    response.insert_header((CONTENT_DISPOSITION, "attachment; filename=\"history.csv\""));
    if export.after.is_none() {
        return match export.csv.unknown_field().filter(|_| !is_empty) {
            Some(why) => Err(ApiError::bad_request(why)),
            None => Ok(response.body(text)),
        };
    }
    let rest = stream::try_unfold(export, |mut export| async move {
        let Some(after) = export.after.take() else { return Ok(None) };
        let after = Some(Cursor::parse(&after).map_err(io::Error::other)?);
        let question = Question::Messages { after, limit: HISTORY_PAGE_MAX, newest_first: false };
        let parts =
            export.asked.ask(question).await.map_err(|why| io::Error::other(why.message))?;
        Ok::<_, io::Error>(Some((Bytes::from(export.rows(parts.messages())), export)))
    });
    Ok(response.streaming(stream::iter([Ok(Bytes::from(text))]).chain(rest)))
}

impl Export {
    /// A file has no other place for its gaps than its last rows.
    fn rows(&mut self, page: RecordedMessages) -> String {
        let mut text = self.csv.rows(&page.messages);
        for remark in page.coverage.shortcomings(utc) {
            if self.remarks.len() < PAGE_DEFAULT && !self.remarks.contains(&remark) {
                self.remarks.push(remark);
            }
        }
        self.after = page.next;
        if self.after.is_none() {
            let unknown = self.csv.unknown_field().filter(|_| !page.messages.is_empty());
            let unmarked = self.csv.unmarked_times();
            let remarks = self.remarks.iter().chain(&unknown).chain(&unmarked);
            text.extend(remarks.map(|remark| self.csv.remark(remark)));
        }
        text
    }
}

impl Asked {
    fn new(history: Data<Shared>, query: &str) -> Result<Self, ApiError> {
        let pairs = web::Query::<Vec<(String, String)>>::from_query(query);
        let pairs = pairs.map_err(|why| ApiError::bad_request(why.to_string()))?.into_inner();
        let mut asked = Self { history, pairs, selection: Selection::default() };
        let now_ms = asked.history.data_thread.clock().date_ms();
        let time = |name: &str| {
            let time = asked.one(name)?.map(|text| parse_time_ms(text, now_ms)).transpose();
            time.map_err(|why| ApiError::bad_request(format!("{name}: {why}")))
        };
        // The stamps of a burst run ahead of the clock by some milliseconds.
        let until_ms = time("until")?.unwrap_or(now_ms + 100);
        let since_ms = time("since")?.unwrap_or(until_ms.saturating_sub(DAY_MS));
        let topic = asked.one("topic")?.map(str::to_owned);
        asked.selection = Selection {
            topic,
            devices: asked.all("device"),
            since_ms,
            until_ms,
            ..Selection::default()
        };
        Ok(asked)
    }

    fn question(&self, route: &str) -> Result<Question, ApiError> {
        let after = self.one("after")?;
        let limit = self.number("limit", PAGE_DEFAULT)?;
        let fields = self.all("field");
        Ok(match route {
            "csv" => {
                Question::Messages { after: None, limit: HISTORY_PAGE_MAX, newest_first: false }
            }
            "series" => {
                let points = self.number("points", 300)?;
                Question::Plots { fields, points, series: series_for(points) }
            }
            "fields" => Question::Plots { fields, points: 1, series: HISTORY_FIELDS_MAX },
            "overview" if self.selection.devices.is_empty() => {
                return Err(ApiError::bad_request(
                    "name the devices, as in ?device=pump-1&device=pump-2",
                ));
            }
            "overview" => Question::Plots {
                fields,
                points: self.number("points", 24)?,
                series: OVERVIEW_SERIES,
            },
            "last" => Question::Last { after: after.map(str::to_owned), limit },
            _ => {
                let newest_first = match self.one("order")? {
                    None | Some("oldest") => false,
                    Some("newest") => true,
                    Some(_) => return Err(ApiError::bad_request("order is oldest or newest")),
                };
                let after = after.map(Cursor::parse).transpose().map_err(ApiError::bad_request)?;
                Question::Messages { after, limit, newest_first }
            }
        })
    }

    async fn ask(&self, question: Question) -> Result<Parts, ApiError> {
        self.history
            .ask(Query { selection: self.selection.clone(), question }, self.one("node")?)
            .await
    }

    /// Without repeats.
    fn all(&self, name: &str) -> Vec<String> {
        let mut seen = std::collections::BTreeSet::new();
        let values = self.pairs.iter().filter(|(key, value)| key == name && seen.insert(value));
        values.map(|(_, value)| value.clone()).collect()
    }

    fn one(&self, name: &str) -> Result<Option<&str>, ApiError> {
        let mut values = self.pairs.iter().filter(|(key, _)| key == name);
        match (values.next(), values.next()) {
            (first, None) => Ok(first.map(|(_, value)| value.as_str())),
            _ => {
                Err(ApiError::bad_request(format!("`{name}` is in the query twice; give it once")))
            }
        }
    }

    fn number(&self, name: &str, usual: usize) -> Result<usize, ApiError> {
        let number = self.one(name)?.map_or(Ok(usual), str::parse);
        number.map_err(|_| ApiError::bad_request(format!("{name} is a whole number")))
    }
}
