//! `docs/openapi.json` matches the types of `core/api`.

use std::collections::BTreeSet;

use super::Broken;
use super::reference::golden;
use crate::support::api_document::{DOCUMENT, described, operations, resolved};

/// Parameters that show that a route pages.
const PAGE_PARAMETERS: [&str; 10] = [
    "after",
    "after_thing",
    "before",
    "cursor",
    "maxResults",
    "nextToken",
    "offset",
    "page",
    "pageSize",
    "page_size",
];

/// Released routes that page in another way. Do not add to this list.
const OTHER_PAGING: [&str; 12] = [
    "/api/things/shadow/ListNamedShadowsForThing/{thing}",
    "/api/v1/audit",
    "/api/v1/client/queue/messages",
    "/api/v1/clients",
    "/api/v1/lwm2m",
    "/api/v1/shadows",
    "/api/v1/sinks/{name}/dead",
    "/api/v1/trace",
    "/jobs",
    "/jobs/{job}/things",
    "/retainedMessage",
    "/things/{thing}/jobs",
];

#[test]
fn the_document_is_generated_from_the_types() {
    golden("docs/openapi.json", &format!("{:#}\n", *DOCUMENT));
}

#[test]
fn every_route_has_a_name_of_its_own() {
    let mut broken = Broken::default();
    let mut names = BTreeSet::new();
    for name in operations().map(|it| it.details.name).filter(|name| !names.insert(*name)) {
        broken.add(format!("two routes have the name {name}"));
    }
    broken.finish("each route has one entry in core/api");
}

#[test]
fn new_routes_page_in_one_way() {
    let mut broken = Broken::default();
    for route in operations().filter(|it| it.method == "GET" && !OTHER_PAGING.contains(&it.path)) {
        let parameters = (route.parameters)();
        if !parameters.iter().any(|name| PAGE_PARAMETERS.contains(name)) {
            continue;
        }
        let answer = &described(route)["responses"]["200"]["content"]["application/json"];
        // A type with a flattened part has its own fields in the last entry of `allOf`.
        let schema = resolved(&answer["schema"]);
        let own = schema["allOf"].as_array().and_then(|parts| parts.last()).unwrap_or(schema);
        let next = &own["properties"]["next"];
        let has_both = parameters.contains(&"after") && parameters.contains(&"limit");
        if !has_both || next["type"] != serde_json::json!(["string", "null"]) {
            broken.add(format!("{} pages in a way of its own", route.path));
        }
    }
    broken.finish("a route pages with `after`, `limit` and `next`; see outpost_api::Paging");
}
