//! A driver from outside the crate, and its trial. `docs/internals/writing_drivers.md` uses it as the example.

use outpost_hardware::chips::sensor::{Measure, TEMPERATURE};
use outpost_hardware::chips::{Chip, Fault, Wiring};
use outpost_hardware::trial::{self, Model};
use outpost_hardware::{DriverSpec, sensor};

pub const TC74: DriverSpec =
    sensor!("tc74", "Microchip TC74: temperature", Wiring::I2c(0x4d), [TEMPERATURE], start);

fn start(chip: Chip, _parameters: &[f64]) -> Result<Measure, Fault> {
    chip.send(&[0x01, 0x00])?; // leaves standby
    Ok(Box::new(move || {
        let mut degrees = [0];
        chip.receive(Some(0x00), &mut degrees)?;
        Ok(vec![i8::from_be_bytes(degrees).into()])
    }))
}

pub const MODEL: &str = r#"
[tc74]
address = 0x4d
answers = { 00 = "e7" }
values = { temperature = -25 }
"#;

#[test]
fn the_driver_passes_its_trial() {
    for verdict in trial::run(&TC74, &Model::parse(MODEL).unwrap()["tc74"]).unwrap() {
        assert_eq!(verdict.fault, None, "{}", verdict.check);
    }
}
