//! The routes of `outpost modbus`: single requests on a port that the node owns.

use std::time::Duration;

use actix_web::HttpResponse;
use actix_web::web::{self, Data, Path, Query, ServiceConfig};
use outpost_api::features::modbus::{
    ModbusFailure, ReadRegisters, RegisterReadQuery, RegisterWriteQuery, RegistersRead,
    RegistersWritten, WriteRegisters,
};
use outpost_hardware::Hardware;
use outpost_hardware::modbus::InquiryError;
use outpost_modbus::{Failure, Outcome, Request, Table, raw};

use super::remote::Remote;
use crate::http::AuditDetail;
use crate::http::error::{ApiError, method_not_allowed, within};
use crate::http::typed::answer;

/// The longest time-out of a Modbus request over the API. Other units of a serial line wait meanwhile.
const RESPONSE_MS_MAX: u32 = 5_000;

pub(super) fn routes(hardware: &Hardware, api: &mut ServiceConfig) {
    let registers = web::resource("/api/v1/hardware/{name}/registers");
    let registers = registers.app_data(Data::new(hardware.clone()));
    api.service(registers.get(read).post(write).default_service(method_not_allowed("GET, POST")));
}

async fn read(
    hardware: Data<Hardware>,
    name: Path<String>,
    remote: Data<Remote>,
    Query(mut query): Query<RegisterReadQuery>,
) -> Result<HttpResponse, ApiError> {
    match query.node.take() {
        Some(node) => remote.read(node, &name, &query).await,
        None => Ok(answer::<ReadRegisters>(&read_here(&hardware, &name, &query).await?)),
    }
}

pub(super) async fn read_here(
    hardware: &Hardware,
    name: &str,
    query: &RegisterReadQuery,
) -> Result<RegistersRead, ApiError> {
    let table = table(query.table.as_deref())?;
    let request = Request::Read { table, address: query.address, count: query.count.unwrap_or(1) };
    let (unit, outcome) = ask(hardware, name, query.unit, query.timeout_ms, request).await?;
    let (failure, exception) = match outcome {
        Ok(_) => (None, None),
        Err(Failure::Exception(exception)) => (Some(ModbusFailure::Exception), Some(exception.0)),
        Err(Failure::Garbled) => (Some(ModbusFailure::Garbled), None),
        Err(Failure::Ambiguous) => (Some(ModbusFailure::Ambiguous), None),
        Err(Failure::Closed) => (Some(ModbusFailure::Closed), None),
        Err(Failure::Timeout) => (Some(ModbusFailure::Timeout), None),
    };
    let cause = outcome.as_ref().err().map(ToString::to_string);
    let values = outcome.unwrap_or_default();
    Ok(RegistersRead { unit, values, failure, exception, cause })
}

/// The values stand in the query, so that the audit log has them even when the caller hangs up.
async fn write(
    hardware: Data<Hardware>,
    name: Path<String>,
    query: Query<RegisterWriteQuery>,
) -> Result<HttpResponse, ApiError> {
    let words: Result<Vec<u16>, _> = query.values.split(',').map(str::parse).collect();
    let words = words.map_err(|_| {
        ApiError::bad_request("values takes numbers from 0 to 65535, separated by commas")
    })?;
    let request =
        Request::write(table(query.table.as_deref())?, query.address, &words, query.multiple);
    let request = request.map_err(ApiError::bad_request)?;
    let (unit, outcome) = ask(&hardware, &name, query.unit, query.timeout_ms, request).await?;
    outcome.map_err(|failure| {
        ApiError::new(502, format!("unit {unit} has not confirmed the write: {failure}"))
    })?;
    let mut response = answer::<WriteRegisters>(&RegistersWritten { unit });
    if query.unit.is_none() {
        response.extensions_mut().insert(AuditDetail(format!("unit={unit}")));
    }
    Ok(response)
}

fn table(name: Option<&str>) -> Result<Table, ApiError> {
    let table = raw::by_name(&raw::TABLES, name.unwrap_or("holding"));
    table.map_err(|why| ApiError::bad_request(format!("table: {why}")))
}

/// Returns the unit id too.
async fn ask(
    hardware: &Hardware,
    name: &str,
    unit: Option<u8>,
    timeout_ms: Option<u32>,
    request: Request,
) -> Result<(u8, Outcome), ApiError> {
    if timeout_ms.is_some_and(|ms| !(10..=RESPONSE_MS_MAX).contains(&ms)) {
        return Err(ApiError::bad_request(format!("timeout_ms is from 10 to {RESPONSE_MS_MAX}")));
    }
    let unit = unit.or_else(|| hardware.device(name)?.config.address).unwrap_or(1);
    let timeout = timeout_ms.map(|ms| Duration::from_millis(ms.into()));
    let answer = hardware.inquire(name, Some(unit), timeout, request).map_err(|error| {
        let code = match error {
            InquiryError::NoDevice(_) => 404,
            InquiryError::Invalid(_) => 400,
            InquiryError::Closed(_) => 409,
            InquiryError::Crowded => {
                tracing::warn!(device = name, limit = "INQUIRIES_MAX", "{error}");
                429
            }
        };
        ApiError::new(code, error.to_string())
    })?;
    let closed =
        "the port closed before the response; whether the request took effect is not known";
    Ok((unit, within(answer).await?.map_err(|_| ApiError::new(504, closed))?))
}
