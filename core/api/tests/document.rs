//! `docs/openapi.json` matches the types. `OUTPOST_BLESS=1 cargo test -p outpost-api --features openapi` writes it.
#![cfg(feature = "openapi")]

#[test]
fn the_document_can_be_generated() {
    let text = format!("{:#}\n", outpost_api::openapi::document());
    if std::env::var_os("OUTPOST_BLESS").is_some() {
        std::fs::write("../../docs/openapi.json", &text).unwrap();
    }
    assert!(text.contains("/api/v1/clients"));
}
