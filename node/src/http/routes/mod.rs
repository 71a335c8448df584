//! Every path of the HTTP API with its handlers.

mod admin;
mod audit;
mod aws_iot;
pub(super) mod config;
mod console;
mod keys;
pub(super) mod leaves;
pub(super) mod ledger;
mod people;
pub(super) mod process;
mod provider;
mod publish;
pub(super) mod resend;
mod session;
mod shadows;
mod status;
mod views;

use actix_web::web;

use super::error;

pub(super) fn all(app: &mut web::ServiceConfig) {
    let only_get = || error::method_not_allowed("GET");
    access_routes(app);
    people::routes(app);
    admin_routes(app);
    views::routes(app);
    aws_iot_routes(app);
    console::routes(app);
    app.service(
        web::resource("/healthz")
            .get(status::healthz)
            .head(status::healthz)
            .default_service(error::method_not_allowed("GET, HEAD")),
    )
    .service(
        web::resource("/readyz")
            .get(status::readyz)
            .head(status::readyz)
            .default_service(error::method_not_allowed("GET, HEAD")),
    )
    .service(
        web::resource("/livez")
            .get(status::livez)
            .head(status::livez)
            .default_service(error::method_not_allowed("GET, HEAD")),
    )
    .service(web::resource("/metrics").get(status::prometheus).default_service(only_get()))
    .service(web::resource("/api/v1/actors").get(status::actors).default_service(only_get()))
    .service(web::resource("/api/v1/cluster").get(status::cluster).default_service(only_get()))
    .service(web::resource("/api/v1/stats").get(status::stats).default_service(only_get()))
    .service(web::resource("/api/v1/ledger").get(ledger::ledger).default_service(only_get()))
    .service(
        web::resource("/api/v1/reload")
            .post(status::reload)
            .default_service(error::method_not_allowed("POST")),
    )
    .service(web::resource("/api/v1/shadows").get(shadows::list).default_service(only_get()))
    .service(
        web::resource("/api/v1/shadow/history").get(shadows::history).default_service(only_get()),
    )
    .service(web::resource("/api/v1/shadow/why").get(shadows::why).default_service(only_get()))
    .service(
        web::resource("/api/v1/shadows/home")
            .post(shadows::move_home)
            .default_service(error::method_not_allowed("POST")),
    )
    .service(
        web::resource("/api/v1/publish")
            .post(publish::publish)
            .default_service(error::method_not_allowed("POST")),
    );
}

fn access_routes(app: &mut web::ServiceConfig) {
    let only = error::method_not_allowed;
    app.service(
        web::resource("/api/v1/session")
            .get(session::show)
            .post(session::sign_in)
            .delete(session::sign_out)
            .default_service(only("GET, POST, DELETE")),
    )
    .service(
        web::resource("/api/v1/session/provider")
            .get(provider::show)
            .post(provider::begin)
            .put(provider::finish)
            .default_service(only("GET, POST, PUT")),
    )
    .service(
        web::resource("/api/v1/session/link").post(session::link).default_service(only("POST")),
    )
    .service(
        web::resource("/api/v1/keys")
            .get(keys::list)
            .post(keys::add)
            .delete(keys::remove)
            .default_service(only("GET, POST, DELETE")),
    )
    .service(web::resource("/api/v1/audit").get(audit::list).default_service(only("GET")))
    .service(web::resource("/api/v1/audit/verify").get(audit::verify).default_service(only("GET")))
    .service(
        web::resource("/api/v1/audit/heads")
            .get(audit::heads)
            .delete(audit::accept_loss)
            .default_service(only("GET, DELETE")),
    );
}

fn admin_routes(app: &mut web::ServiceConfig) {
    let only_get = || error::method_not_allowed("GET");
    let only_post = || error::method_not_allowed("POST");
    app.service(web::resource("/api/v1/clients").get(admin::clients).default_service(only_get()))
        .service(web::resource("/api/v1/client").get(admin::client).default_service(only_get()))
        .service(
            web::resource("/api/v1/client/kick").post(admin::kick).default_service(only_post()),
        )
        .service(
            web::resource("/api/v1/client/queue").get(admin::queue).default_service(only_get()),
        )
        .service(
            web::resource("/api/v1/client/queue/messages")
                .get(admin::queue_messages)
                .default_service(only_get()),
        )
        .service(
            web::resource("/api/v1/client/queue/drain")
                .post(admin::queue_drain)
                .default_service(only_post()),
        )
        .service(
            web::resource("/api/v1/client/queue/retry")
                .post(admin::queue_retry)
                .default_service(only_post()),
        )
        .service(
            web::resource("/api/v1/redirect")
                .get(admin::redirection)
                .post(admin::redirect)
                .delete(admin::serve_again)
                .default_service(error::method_not_allowed("GET, POST, DELETE")),
        )
        .service(
            web::resource("/api/v1/drain")
                .get(admin::redirection)
                .post(admin::drain)
                .delete(admin::serve_again)
                .default_service(error::method_not_allowed("GET, POST, DELETE")),
        )
        .service(
            web::resource("/api/v1/cluster/member")
                .delete(admin::forget_peer)
                .default_service(error::method_not_allowed("DELETE")),
        )
        .service(
            web::resource("/api/v1/cluster/evict").post(admin::evict).default_service(only_post()),
        )
        .service(web::resource("/api/v1/why").get(admin::why).default_service(only_get()))
        .service(
            web::resource("/api/v1/traces")
                .get(admin::traces)
                .post(admin::trace_start)
                .default_service(error::method_not_allowed("GET, POST")),
        )
        .service(
            web::resource("/api/v1/trace")
                .get(admin::trace_read)
                .delete(admin::trace_stop)
                .default_service(error::method_not_allowed("GET, DELETE")),
        )
        .service(
            web::resource("/api/v1/retained/message")
                .get(admin::retained_message)
                .default_service(error::method_not_allowed("GET")),
        )
        .service(
            web::resource("/api/v1/retained")
                .get(admin::retained)
                .delete(admin::retained_remove)
                .default_service(error::method_not_allowed("GET, DELETE")),
        );
}

fn aws_iot_routes(app: &mut web::ServiceConfig) {
    let only_get = || error::method_not_allowed("GET");
    app.service(
        web::resource("/topics/{topic:.*}")
            .post(aws_iot::publish)
            .default_service(error::method_not_allowed("POST")),
    )
    .service(
        web::resource("/retainedMessage").get(aws_iot::list_retained).default_service(only_get()),
    )
    .service(
        web::resource("/retainedMessage/{topic:.*}")
            .get(aws_iot::retained)
            .default_service(only_get()),
    )
    .service(
        web::resource("/connections/{clientId}")
            .delete(aws_iot::disconnect)
            .default_service(error::method_not_allowed("DELETE")),
    )
    .service(
        web::resource("/api/things/shadow/ListNamedShadowsForThing/{thing}")
            .get(shadows::list_named)
            .default_service(only_get()),
    )
    .service(
        web::resource("/things/{thing}/shadow")
            .get(shadows::get)
            .post(shadows::update)
            .delete(shadows::delete)
            .default_service(error::method_not_allowed("GET, POST, DELETE")),
    );
}
