//! The hardware devices of any node through this one, for the console and for `--site`.

use std::sync::Arc;
use std::time::Duration;

use actix_web::HttpResponse;
use actix_web::web::{self, Data, Query, ServiceConfig};
use outpost_api::features::hardware::{
    AutoOutputQuery, HardwareList, HardwareRetried, NodeHardwareQuery, OutputGivenBack,
    RetryNodeHardwareQuery,
};
use outpost_api::features::modbus::RegisterReadQuery;
use outpost_api::to_json;
use outpost_hardware::Hardware;
use outpost_model::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::api::describe;
use super::registers::read_here;
use crate::cluster::peers::Peers;
use crate::cluster::queries::Responder;
use crate::feature::Context;
use crate::http::BoxFuture;
use crate::http::error::{ApiError, method_not_allowed, within};

/// The subject of the queries between nodes. `{"retry": NAME}` ends a pause, and `{}` asks for the list.
const SUBJECT: &str = "hardware";

/// The subject of an [`Order`]. A node that does not know it gives no answer.
const ORDERS: &str = "hardware_order";

/// The longest time-out of a register's read, and its way to a site and back.
const ORDER_WAIT: Duration = Duration::from_secs(8);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Order {
    Auto { output: String },
    Read { device: String, query: RegisterReadQuery },
}

/// The body of the answer, or the status and the message of an error.
type Outcome = Result<Value, (u16, String)>;

/// Carries out the orders for this node.
struct Orders(Hardware);

pub(super) struct Remote {
    node: String,
    hardware: Hardware,
    peers: Peers,
    orders: Arc<Orders>,
}

impl Remote {
    pub fn new(node: &Context<'_>, hardware: &Hardware) -> Arc<Self> {
        let name = node.config.node.name.clone();
        let peers = node.peers.clone();
        let orders = Arc::new(Orders(hardware.clone()));
        node.peers.serve(ORDERS, Arc::<Orders>::downgrade(&orders));
        let remote = Arc::new(Self { node: name, hardware: hardware.clone(), peers, orders });
        node.peers.serve(SUBJECT, Arc::<Self>::downgrade(&remote));
        remote
    }

    pub async fn read(
        &self,
        node: String,
        device: &str,
        query: &RegisterReadQuery,
    ) -> Result<HttpResponse, ApiError> {
        self.order(node, Order::Read { device: device.to_owned(), query: query.clone() }).await
    }

    async fn order(&self, node: String, order: Order) -> Result<HttpResponse, ApiError> {
        let outcome = if node == self.node {
            self.orders.carry_out(order).await
        } else if within(self.peers.knows(&node)).await? {
            let answer = self.peers.ask_one(&node, json!({ ORDERS: order }), ORDER_WAIT).await;
            serde_json::from_value(answer).map_err(|_| {
                ApiError::unavailable(format!("node {node:?} does not answer, or needs an upgrade"))
            })?
        } else {
            return Err(unknown_node(&node));
        };
        let answer = outcome.map_err(|(status, message)| ApiError::new(status, message))?;
        Ok(HttpResponse::Ok().json(answer))
    }

    /// `false` for the retry of an unknown device.
    fn answer(&self, query: &Value) -> Value {
        match query["retry"].as_str() {
            Some(name) if self.hardware.device(name).is_none() => Value::Bool(false),
            Some(name) => to_json(&HardwareRetried { retried: self.hardware.release(name) }),
            None => {
                let devices = self.hardware.devices().iter().map(describe).collect();
                to_json(&HardwareList { devices })
            }
        }
    }

    async fn ask(&self, node: String, query: &Value) -> Result<HttpResponse, ApiError> {
        let answer = if node == self.node {
            self.answer(query)
        } else if within(self.peers.knows(&node)).await? {
            let answers = self.peers.ask([node.clone()].into(), SUBJECT, query).await;
            answers.into_iter().next().map_or_default(|(_, answer)| answer)
        } else {
            return Err(unknown_node(&node));
        };
        match answer {
            Value::Null => Err(ApiError::unavailable(format!("node {node:?} does not answer"))),
            Value::Bool(_) => Err(ApiError::new(
                404,
                format!("{node:?} has no hardware device {}", query["retry"]),
            )),
            answer => Ok(HttpResponse::Ok().json(answer)),
        }
    }
}

impl Responder for Remote {
    fn respond(&self, _: NodeId, query: Value) -> BoxFuture<'_, Value> {
        Box::pin(std::future::ready(self.answer(&query)))
    }
}

impl Orders {
    async fn carry_out(&self, order: Order) -> Outcome {
        match order {
            Order::Auto { output } => {
                let was_in_hand = self.0.auto(&output).map_err(|why| (404, why))?;
                Ok(to_json(&OutputGivenBack { was_in_hand }))
            }
            Order::Read { device, query } => {
                let read = read_here(&self.0, &device, &query).await;
                read.map(|read| to_json(&read)).map_err(|why| (why.code, why.message))
            }
        }
    }
}

impl Responder for Orders {
    fn respond(&self, _: NodeId, query: Value) -> BoxFuture<'_, Value> {
        Box::pin(async move {
            let Ok(order) = serde_json::from_value(query) else { return Value::Null };
            json!(self.carry_out(order).await)
        })
    }
}

fn unknown_node(node: &str) -> ApiError {
    ApiError::new(404, format!("no node {node:?} is known here"))
}

pub(super) fn routes(remote: &Arc<Remote>, api: &mut ServiceConfig) {
    let only = method_not_allowed;
    api.app_data(Data::from(Arc::clone(remote)))
        .service(web::resource("/api/v1/cluster/hardware").get(list).default_service(only("GET")))
        .service(
            web::resource("/api/v1/cluster/hardware/retry")
                .post(retry)
                .default_service(only("POST")),
        )
        .service(
            web::resource("/api/v1/cluster/hardware/auto").post(auto).default_service(only("POST")),
        );
}

async fn list(
    remote: Data<Remote>,
    Query(query): Query<NodeHardwareQuery>,
) -> Result<HttpResponse, ApiError> {
    remote.ask(query.node, &json!({})).await
}

async fn auto(
    remote: Data<Remote>,
    Query(AutoOutputQuery { node, output }): Query<AutoOutputQuery>,
) -> Result<HttpResponse, ApiError> {
    remote.order(node.unwrap_or_else(|| remote.node.clone()), Order::Auto { output }).await
}

async fn retry(
    remote: Data<Remote>,
    Query(query): Query<RetryNodeHardwareQuery>,
) -> Result<HttpResponse, ApiError> {
    remote.ask(query.node, &json!({ "retry": query.name })).await
}
