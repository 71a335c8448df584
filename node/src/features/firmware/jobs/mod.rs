//! AWS IoT Jobs as a feature of the node.

mod routes;

use std::future::ready;
use std::sync::Arc;

use actix_web::web::{Data, ServiceConfig};
use outpost_actors::broker::{Answer, Broker};
use outpost_actors::reserved::{OF_JOBS, is_from_jobs};
use outpost_actors::shard::{self, LocalPublish, ShardConfig};
use outpost_actors::tree::ChildSpec;
use outpost_images::Images;
use outpost_model::{Meter, Observe};
use outpost_mqtt::packet::ReasonCode;
use outpost_rollouts::Rollouts;
use outpost_update_clients::jobs::{Bus, Inbox, Jobs, Service};

use crate::config::{BridgeDirection, Config};
use crate::feature::{Configured, Context, Feature};
use crate::http::BoxFuture;
use crate::mqtt::data_thread::{Command, DataThreadHandle, Request};

const NAME: &str = "jobs";

/// Whether the node serves the topics of jobs. A bridge that brings them from AWS goes on working without the key.
fn serves_mqtt(config: &Config) -> bool {
    let topics = config.bridge.iter().flat_map(|bridge| &bridge.topic);
    let mut inward = topics.filter(|topic| topic.direction != BridgeDirection::Out);
    let is_bridged =
        inward.any(|topic| covers_jobs(&format!("{}{}", topic.local_prefix, topic.pattern)));
    config.jobs.serve_mqtt.unwrap_or(!is_bridged)
}

fn covers_jobs(filter: &str) -> bool {
    let root = ["$aws", "things", "", "jobs"].into_iter();
    let levels = filter.split('/').chain(std::iter::repeat("/")).zip(root);
    let mut fixed = levels.take_while(|(level, _)| *level != "#");
    filter.starts_with("$aws/")
        && fixed.all(|(level, wanted)| level == wanted || level == "+" || wanted.is_empty())
}

pub struct JobsFeature {
    jobs: Jobs,
    inbox: Inbox,
    data_thread: DataThreadHandle,
    serves_mqtt: bool,
}

impl Configured for JobsFeature {
    fn configure_shard(config: &Config, shard: &mut ShardConfig) {
        shard.serves_jobs = serves_mqtt(config);
    }
}

impl JobsFeature {
    pub(crate) fn new(node: &Context<'_>, rollouts: &Rollouts, images: &Images) -> Self {
        Self {
            jobs: Jobs::new(rollouts.clone(), images.clone()),
            inbox: Inbox::default(),
            data_thread: node.data_thread.clone(),
            serves_mqtt: serves_mqtt(node.config),
        }
    }
}

impl Feature for JobsFeature {
    fn name(&self) -> &'static str {
        NAME
    }

    fn late_children(&self) -> Vec<ChildSpec> {
        let parts = (self.jobs.clone(), self.inbox.clone(), self.data_thread.clone());
        let service = ChildSpec::task(NAME, move || {
            let (jobs, inbox, data_thread) = parts.clone();
            async move {
                // A shard that is down has no unanswered requests.
                let _ = data_thread
                    .ask(|done| Command::ServiceStarted(shard::Service::Jobs, done))
                    .await;
                Service::new(jobs, Arc::new(data_thread)).run(inbox).await;
            }
        });
        let service = service.with_role(NAME);
        Vec::from_iter(self.serves_mqtt.then_some(service))
    }

    fn routes(&self, api: &mut ServiceConfig) {
        routes::all(api.app_data(Data::new(self.jobs.clone())));
    }

    fn take_request(&self, service: shard::Service, request: &Request) -> Option<bool> {
        let Request { client, topic, payload, request_id } = request;
        matches!(service, shard::Service::Jobs)
            .then(|| self.inbox.offer(client, topic, payload, *request_id))
    }

    fn owns_topic(&self, topic: &str) -> Option<&'static str> {
        (self.serves_mqtt && is_from_jobs(topic)).then_some(OF_JOBS)
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        self.jobs.observe(meter);
        self.inbox.observe(meter);
        Box::pin(ready(()))
    }
}

impl Bus for DataThreadHandle {
    fn broker(&self) -> &dyn Broker {
        self
    }

    fn wall_ms(&self) -> u64 {
        self.clock().date_ms()
    }

    fn answer(
        &self,
        client: String,
        answer: Option<LocalPublish>,
        request_id: u64,
    ) -> Answer<'_, ()> {
        Box::pin(async move {
            if let Some(answer) = answer {
                self.with(move |shard, now| shard.publish_answer(&client, answer, now)).await?;
            }
            if request_id != 0 {
                self.send(Command::AckRequest(request_id, ReasonCode::Success)).await?;
            }
            Ok(())
        })
    }
}
