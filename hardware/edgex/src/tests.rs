//! The sample files, their faults, and the arithmetic of profiles.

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
            "valueType: Uint16",
            "value: { type: UINT16 }",
            "boiler.yaml:18: value",
            "from 90 to 89",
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
