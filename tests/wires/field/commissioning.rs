//! `outpost modbus` against pymodbus: on the port itself, through a node, and from a spreadsheet to readings.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::{Node, meter, unit};
use crate::support::outpost::outpost_in;

#[e2e(current_thread)]
async fn a_unit_is_found_read_and_written_without_a_node() {
    let folder = tempfile::tempdir().unwrap();
    for (kind, flags) in [("tcp", ""), ("rtu", " --baud 115200"), ("rtu-over-tcp", " --rtu")] {
        let (_unit, port) = unit(kind).await;
        let run = async |verb: &str, rest: &str| {
            succeeds(
                folder.path(),
                &format!("modbus {verb} {port} {rest} --direct --timeout-ms 5000{flags}"),
            )
            .await
        };
        assert_eq!(run("scan", "--units 1").await, "unit 1: address 0 holds 1000\n");
        let survey: Value = serde_json::from_str(&run("read", "40011 --json").await).unwrap();
        assert_eq!(
            json!([survey["types"]["f32"]["ABCD"], survey["types"]["u16"]["BADC"]]),
            json!([230.1, 0x6643])
        );
        assert!(run("write", "2 -1.5 --type f32 --order CDAB").await.contains("0000 BFC0  -1.5"));
        assert!(run("write", "1 on --table coil").await.contains("true"));
        let found: Value =
            serde_json::from_str(&run("scan", "--addresses 8-12 --table input --json").await)
                .unwrap();
        assert_eq!(
            found,
            json!([{ "address": 8, "value": 2008 }, { "address": 9, "value": 2009 }])
        );
    }
}

#[e2e(current_thread)]
async fn a_node_that_owns_the_line_carries_requests_and_audits_writes() {
    let ((_unit, port), folder) = (unit("rtu").await, tempfile::tempdir().unwrap());
    let (folder, config) = (folder.path(), meter(&port, ""));
    let node = Node::start(folder, &config).await;
    node.shows("hw/meter/volts", "230.1").await;
    let text = fs::read_to_string(folder.join("outpost.toml")).unwrap();
    let text = text.replace("http.bind = '127.0.0.1:0'", &format!("http.bind = '{}'", node.http));
    fs::write(folder.join("command.toml"), text).unwrap();
    let run = async |line: &str| succeeds(folder, &format!("{line} -c command.toml")).await;

    assert!(run(&format!("modbus read {port} 10 --type f32")).await.contains("230.1"));
    assert_eq!(
        run("modbus scan meter --units 1-2 --timeout-ms 1000").await,
        "unit 1: address 0 holds 1000\n"
    );
    run("modbus write meter 9 215").await;
    node.shows("hw/meter/target", "21.5").await;
    let audit = run("audit ls").await;
    assert!(
        audit.contains("/meter/registers") && audit.contains("address=9&values=215"),
        "{audit}"
    );

    let key = run("key add fitter --role operator").await;
    fs::write(folder.join("key"), key).unwrap();
    run("modbus read meter 9 --token-file key").await;
    let refused =
        outpost_in(folder, "modbus write meter 9 0 --token-file key -c command.toml").await;
    assert!(refused.code == Some(1) && refused.stderr.contains("role admin"), "{refused:?}");
    let rejected = outpost_in(folder, "modbus write meter 500 0 -c command.toml").await;
    assert!(
        rejected.code == Some(1) && rejected.stderr.contains("illegal data address"),
        "{rejected:?}"
    );
}

#[e2e(current_thread)]
async fn an_imported_map_gives_the_values_of_the_unit() {
    let ((_unit, port), folder) = (unit("tcp").await, tempfile::tempdir().unwrap());
    let map = include_str!("../../../hardware/register_map/samples/meter.csv");
    fs::write(folder.path().join("meter.csv"), map).unwrap();
    let import = format!("modbus import meter.csv --port {port}");
    let asked = outpost_in(folder.path(), &import).await;
    assert!(
        asked.code == Some(2) && asked.stderr.contains("--order CDAB") && asked.stdout.is_empty(),
        "{asked:?}"
    );
    let config = succeeds(folder.path(), &format!("{import} --order ABCD")).await;
    let node = Node::start(folder.path(), &config).await;
    for (name, value) in [
        ("voltage_l1", "230.1"),
        ("target_temperature", "100.5"),
        ("water", "20.07"),
        ("label", "pump"),
    ] {
        node.shows(&format!("hw/meter/{name}"), value).await;
    }
}

async fn succeeds(folder: &Path, line: &str) -> String {
    let done = outpost_in(folder, line).await;
    assert_eq!(done.code, Some(0), "{line}: {done:?}");
    done.stdout
}
