//! The sample files, their faults, and the arithmetic of profiles.

use std::time::Duration;

use outpost_modbus::{Framing, Joining, Poller, Register, Unit};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const FILES: [(&str, &str); 3] = [
    ("devices.yaml", include_str!("../samples/devices.yaml")),
    ("devices.toml", include_str!("../samples/devices.toml")),
    ("boiler.yaml", include_str!("../samples/boiler.yaml")),
];

#[test]
fn lists_of_all_versions_load_with_their_auto_events() {
    let Loaded { devices, faults } = edited("\n", "\r\n");
    assert_eq!(faults, []);
    let [boiler, annex] = &devices[..] else { panic!("{devices:?}") };
    let polls: Vec<_> = boiler
        .resources
        .iter()
        .map(|one| (&*one.register.name, one.register.interval.as_millis(), one.threshold))
        .collect();
    assert_eq!(polls, [("Flow", 500, None), ("Target", 2_000, Some(0.5)), ("Pump", 90_000, None)]);
    assert_eq!(boiler.resources[2].register.decode(&[1]).unwrap().to_string(), "ON");
    assert_eq!(boiler.link, Link::Tcp { host: "127.0.0.1".into(), port: 1502 });
    assert!(matches!(annex.link, Link::Rtu { baud: 19_200, parity: Parity::Even, .. }));
    assert_eq!((annex.unit, annex.timeout.as_secs()), (7, 2));
}

#[test]
fn a_list_may_be_a_json_array() {
    let json = "[\n\t{\"name\":\"j\",\"profileName\":\"Boiler\",\n\t\"protocols\":{\"modbus-tcp\":{\"Address\":\"::1\",\"Port\":502,\"UnitID\":0}}}\n]";
    let loaded = edited(FILES[0].1, json);
    assert_eq!((loaded.faults, &*loaded.devices[0].name), (vec![], "j"));
}

#[test]
fn a_single_device_needs_no_dash() {
    assert_eq!(edited("- name: boiler", "  name: boiler").devices[0].name, "boiler");
}

#[test]
fn a_fault_names_its_place_and_remedy_while_the_rest_loads() {
    for (old, new, place, remedy, resources) in [
        ("INPUT_REGISTERS", "INPUT", "boiler.yaml:6: primaryTable", "HOLDING_REGISTERS", 4),
        ("Address: 3", "Address: 70000", "boiler.yaml:6: startingAddress", "0 to 65535", 4),
        ("Address: 3", "Address: 0100", "boiler.yaml:6: startingAddress", "leading zeros", 4),
        ("Address: 3", "Address: 3.2", "boiler.yaml:6: startingAddress", "two digits", 4),
        ("R, scale: 0.1", "R, scale: '0,1'", "boiler.yaml:7: scale", "such as 0.1", 4),
        ("R, scale: 0.1", "R, scale: 0", "boiler.yaml:7: scale", "other than 0", 4),
        ("R, scale", "R, scael", "boiler.yaml:7: scael", "write scale", 4),
        ("valueType: Bool, ", "", "boiler.yaml:14: valueType", "add it", 4),
        (
            "startingAddress: 90",
            "startingAddress: 90, scalle: 2",
            "boiler.yaml:17: scalle",
            "write scale",
            6,
        ),
        (
            "valueType: Uint16",
            "valueType: Uint16, sacle: 2",
            "boiler.yaml:18: sacle",
            "write scale",
            6,
        ),
        ("name: Service", "name: Flow", "boiler.yaml:15: name", "no earlier", 6),
        (
            "Resource: Flow",
            "Resource: Flux",
            "boiler.yaml:23: deviceResource",
            "deviceResources",
            6,
        ),
        ("Name: Boiler", "Name: Kettle", "devices.yaml:3: profileName", "[\"Boiler\"]", 3),
        ("modbus-tcp", "modbus-ascii", "devices.yaml:5: protocols", "modbus-rtu", 3),
        ("name: boiler", "name:\u{a0}boiler", "devices.yaml:3: file", "space in line 2", 3),
        ("500ms", "500", "devices.yaml:8: interval", "500ms", 6),
        ("Port: 1502", "Port: 1, Port: 2", "devices.yaml:5: file", "syntax", 3),
        ("\"7\"", "\"0\"", "devices.toml:11: UnitID", "1 to 255", 3),
        ("\"E\"", "E", "devices.toml:10: file", "syntax", 3),
        ("\"annex\"", "'a'\nAdminState = 'LOCKED'", "devices.toml:3: AdminState", "UNLOCKED", 3),
    ] {
        let Loaded { devices, faults } = edited(old, new);
        let [fault] = &faults[..] else { panic!("{new}: {faults:?}") };
        assert!(fault.to_string().starts_with(place) && fault.message.contains(remedy), "{fault}");
        assert_eq!(
            devices.iter().map(|device| device.resources.len()).sum::<usize>(),
            resources,
            "{new}"
        );
    }
}

#[test]
fn values_follow_edgex() {
    check("10.1", "Bool", &[1 << 10], "true", "");
    check("'10.1'", "Bool", &[1 << 1], "true", "");
    check("10.01", "Bool, scale: 1, mask: ''", &[1 << 1], "true", "");
    check("0, isWordSwap: 'true'", "Int32", &[0xfffe, 0xffff], "-2", "");
    check("0, isByteSwap: true", "Uint16", &[0x0100], "256", "isByteSwap");
    check("0, rawType: INT32", "Float64, scale: '0.001'", &[1, 0], "65.536", "");
    check("0, rawType: Int16", "Float32, mask: 1", &[6], "6", "mask");
    check(
        "0",
        "Uint16, mask: 0xf0, shift: 4, base: 2, scale: 3, offset: 1",
        &[0x135],
        "25",
        "shift",
    );
    check("0, stringRegisterSize: 2", "String", &[0x0041, 0x4200], "AB", "");
}

#[test]
fn known_errors_of_edgex_are_corrected_with_a_warning() {
    check("0", "Int16, scale: 0.1", &[303], "30.3", "scale");
    check("0, isWordSwap: true", "Uint64", &[7, 0, 0, 0], "7", "isWordSwap");
    check("0, rawType: Int32", "Float32", &[1, 0], "65536", "rawType");
}

#[test]
fn the_direction_of_a_shift_follows_the_version() {
    for (keys, value) in
        [("4", "16"), ("-4", "4096"), ("'4'", "4096"), ("'-4'", "16"), ("-8, mask: 0xff00", "1")]
    {
        check("0", &format!("Uint16, shift: {keys}"), &[256], value, "shift");
    }
}

#[test]
fn a_scale_among_the_attributes_applies_to_readings_and_commands() {
    for (keys, reading, written) in [
        ("scale: 0.1", "50", 500),
        ("scale: 0.1, scaleType: RW", "50", 500),
        ("scale: 0.1, scaleType: R", "50", 50),
        ("scale: 0.1, scaleType: W", "500", 500),
        ("scale: 0.1, offset: 10", "60", 400),
    ] {
        let profile = format!(
            "name: Boiler\ndeviceResources:\n- name: x\n  properties: {{ valueType: Float32, readWrite: RW, scale: 1 }}\n  \
             attributes: {{ primaryTable: HOLDING_REGISTERS, startingAddress: 0, rawType: UINT16, {keys} }}"
        );
        let Loaded { devices, faults } =
            load(&[("p".into(), profile), ("d".into(), device("profileName: Boiler"))]);
        assert_eq!(faults, []);
        let register = &devices[0].resources[0].register;
        assert_eq!(register.decode(&[500]).unwrap().to_string(), reading, "{keys}");
        let mut poller = Poller::new(Framing::Tcp { overtake: false }, Duration::ZERO);
        let registers = vec![Register { readable: false, ..register.clone() }];
        poller.add(
            1,
            outpost_modbus::Device { unit: Unit::new(1), joining: Joining::default(), registers },
            Duration::ZERO,
        );
        poller.write(1, "x", "50").unwrap();
        assert_eq!(
            poller.poll_transmit(Duration::ZERO).unwrap()[10..],
            u16::to_be_bytes(written),
            "{keys}"
        );
    }
    check("0, boolIndex: 7", "Bool", &[1 << 7], "true", "");
    check("0", "Int32, isWordSwap: true", &[7, 0], "7", "");
}

const OLD_PROFILE: &str = r#"
name: Old
deviceResources:
- name: Flow
  attributes: { primaryTable: INPUT_REGISTERS, startingAddress: "4", rawType: INT16 }
  properties:
    value: { type: FLOAT32, readWrite: R, size: "1", scale: "0.1", mask: "0x00", floatEncoding: eNotation }
    units: { type: String, readWrite: R, defaultValue: °C }
- name: Pump
  attributes: { primaryTable: COILS, startingAddress: "1" }
  properties: { value: { type: BOOL, readWrite: RW } }
deviceCommands:
- name: Switch
  set: [{ index: "1", operation: set, object: Pump, parameter: Pump, mappings: { "ON": "true", "OFF": "false" } }]
- name: All
  get: [{ operation: get, deviceResource: Flow }, { operation: get, deviceCommand: Switch }]
coreCommands: [{ name: All, get: { path: "/api/v1/device/{deviceId}/All" } }]
"#;

#[test]
fn edgex_1_counts_from_1_and_lists_its_devices_in_the_configuration() {
    let service = "[Service]\nPort = 49991\n[Device]\nMaxCmdOps = 128\n[[DeviceList]]\nName = 'old'\nProfile = 'Old'\n\
        Protocols.modbus-tcp = { Address = 'plc', Port = '502', UnitID = '1' }\n\
        AutoEvents = [{ Frequency = '20s', OnChange = false, Resource = 'All' }]";
    let files = [
        ("res/configuration.toml", service),
        ("res/configuration.yaml", "Service: ["),
        ("old.yml", OLD_PROFILE),
    ];
    let Loaded { devices, faults } = load(&files.map(|(file, text)| (file.into(), text.into())));
    assert_eq!(faults, []);
    let [flow, pump] = &devices[0].resources[..] else { panic!("{devices:?}") };
    assert_eq!((flow.register.address, pump.register.address, &*flow.unit), (3, 0, "°C"));
    assert_eq!(flow.register.decode(&[303]).unwrap().to_string(), "30.3");
    assert_eq!(
        (pump.register.decode(&[1]).unwrap().to_string(), pump.register.interval.as_secs()),
        ("ON".into(), 20)
    );

    for from_zero in [
        OLD_PROFILE.replace("Address: \"1\"", "Address: \"0\""),
        format!("apiVersion: v2{OLD_PROFILE}"),
    ] {
        let Loaded { devices, faults } =
            load(&[("p".into(), from_zero), ("d".into(), device("profile: Old"))]);
        assert_eq!(
            (devices[0].resources[0].register.address, faults[0].severity),
            (4, Severity::Warning)
        );
    }
}

#[test]
fn devices_and_profiles_load_in_the_forms_of_the_rest_api_and_of_kubernetes() {
    let one = device("profileName: Old");
    let unnamed = one.replace("name: d, ", "");
    let nested = OLD_PROFILE.replace('\n', "\n    ");
    for list in [
        one.clone(),
        device("profile: { name: Old }"),
        format!("[{{ apiVersion: v3, device: {one} }}]"),
        format!("{{ apiVersion: v2, statusCode: 200, devices: [{one}] }}"),
        format!("devices: {{ d: {unnamed} }}"),
        format!("d: {unnamed}"),
        format!("kind: ConfigMap\n---\nkind: Device\nmetadata: {{ name: d }}\nspec: {unnamed}"),
    ] {
        for profile in [
            OLD_PROFILE.to_owned(),
            format!("profiles:\n  - {nested}"),
            format!("- profile:{nested}"),
        ] {
            let Loaded { devices, faults } =
                load(&[("d".into(), list.clone()), ("p".into(), profile)]);
            assert_eq!(
                (faults, &*devices[0].name, devices[0].resources.len()),
                (vec![], "d", 2),
                "{list}"
            );
        }
    }
    let exported = format!("- name: d\n  protocols: {PROTOCOLS}\n  profile:{nested}");
    assert_eq!(load(&[("d".into(), exported)]).devices[0].resources.len(), 2);
}

#[test]
fn deep_nesting_is_a_fault() {
    for (file, start) in [("a.yaml", "a: "), ("a.toml", "a = ")] {
        let text = format!("{start}{}{}", "[".repeat(200), "]".repeat(200));
        assert_eq!(load(&[(file.into(), text)]).faults[0].severity, Severity::Error);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn damaged_files_give_only_usable_registers(word: prop::sample::Index, new in "[-0-9.]{0,22}|[ -~µ\n]{0,4}") {
        let words: Vec<_> = FILES.iter().flat_map(|(_, text)| text.split([' ', ',', '\n'])).filter(|word| !word.is_empty()).collect();
        for device in edited(words[word.index(words.len())], &new).devices {
            prop_assert!(device.resources.iter().all(|resource| resource.register.check().is_ok()));
        }
    }
}

const PROTOCOLS: &str = "{ modbus-tcp: { Address: plc, Port: 502, UnitID: 1 } }";

fn device(keys: &str) -> String {
    format!("{{ name: d, {keys}, protocols: {PROTOCOLS} }}")
}

fn edited(old: &str, new: &str) -> Loaded {
    load(&FILES.map(|(file, text)| (file.to_owned(), text.replace(old, new))))
}

#[track_caller]
fn check(address: &str, value_type: &str, words: &[u16], value: &str, warned: &str) {
    let resource = format!(
        "deviceResources:\n  - name: x\n    attributes: {{ primaryTable: input_registers, startingAddress: {address} }}\n    \
         properties: {{ readWrite: R, valueType: {value_type} }}"
    );
    let Loaded { devices, faults } = edited("deviceResources:", &resource);
    assert_eq!(faults.iter().map(|fault| &*fault.field).collect::<String>(), warned);
    assert_eq!(devices[0].resources[0].register.decode(words).unwrap().to_string(), value);
}
