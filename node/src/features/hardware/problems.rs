//! The problems of devices that still answer: their outputs, and polls that come too seldom.

use outpost_hardware::{DeviceStatus, OutputStatus};
use outpost_problems::{Level, ListedProblem, problem, shortened};

const LIST: &str = "outpost hardware ls";

pub(super) fn of_devices(devices: &[DeviceStatus]) -> Vec<ListedProblem> {
    let of_outputs = devices.iter().flat_map(|device| {
        device.outputs.iter().filter_map(|output| of_output(&device.config.name, output))
    });
    let mut all = shortened(of_outputs.collect(), "further outputs", LIST);
    all.extend(shortened(
        devices.iter().filter_map(of_polls).collect(),
        "further slow polls",
        LIST,
    ));
    all
}

fn of_output(device: &str, output: &OutputStatus) -> Option<ListedProblem> {
    let name = format!("{device}/{}", output.resource);
    let name = name.trim_end_matches('/');
    let remedy = match (&output.hand, &output.holder) {
        (Some(_), _) => format!("when the machine may run: outpost hardware auto {name}"),
        (_, Some(_)) => format!("check the unit and the inputs of its holder; {LIST}"),
        _ => format!("send the command again; `outpost hardware retry {device}` forgets it"),
    };
    Some(problem(
        Level::Warning,
        "devices",
        format!("output {name}"),
        output.problem.clone()?,
        remedy,
    ))
}

fn of_polls(device: &DeviceStatus) -> Option<ListedProblem> {
    let (found_ms, wanted_ms) = device.slow_polls?;
    let cause = format!(
        "it is read every {found_ms} ms instead of {wanted_ms} ms, because {} is overloaded",
        device.port
    );
    let remedy = "raise interval_ms or the baud rate, read fewer registers, or mend a silent unit on that port";
    Some(problem(
        Level::Warning,
        "devices",
        format!("polls of {}", device.config.name),
        cause,
        remedy,
    ))
}
