//! The drivers of GPIO lines.

use std::fs;

use outpost_hardware::DeviceState::Running;

use crate::site::{Site, on_line};

#[tokio::test]
async fn a_lamp_follows_its_commands_and_rejects_nonsense() {
    let site = Site::start(&on_line("porch", "led", 17)).await;
    site.expect("hw/porch/state", "off").await;
    site.command("hw/porch/set", "on");
    site.expect("hw/porch/state", "on").await;
    assert!(site.board.is_active(17));
    for (topic, payload, error) in [
        ("hw/porch/set", "nonsense", "expected on, off, toggle, blink <20 to 3600000 ms>"),
        ("hw/porch/set", &"x".repeat(5_000), "the command has more than 1024 bytes"),
        ("hw/porch/colour/set", "on", "the device takes commands on: state/set"),
    ] {
        site.command(topic, payload);
        site.expect("hw/porch/error", error).await;
    }
    for (payload, state) in [("toggle", "off"), ("ON\r\n", "on"), ("false", "off")] {
        site.command("hw/porch/state/set", payload);
        site.expect("hw/porch/state", state).await;
    }
    assert_eq!(site.status("porch").restarts, 0, "nonsense is no failure");
}

#[tokio::test]
async fn a_lamp_blinks_from_its_start() {
    let site = Site::start(&(on_line("porch", "led", 17) + "on_start='blink 20'")).await;
    for state in ["on", "off"].repeat(3) {
        site.expect("hw/porch/state", state).await;
    }
}

#[tokio::test]
async fn a_short_press_is_published_and_a_burst_ends_with_the_level() {
    let site = Site::start(&on_line("bell", "button", 4)).await;
    site.expect("hw/bell/state", "released").await;
    site.board.inject(4, true);
    site.board.inject(4, false);
    site.expect("hw/bell/state", "pressed").await;
    site.expect("hw/bell/state", "released").await;
    (0..=5_000).for_each(|n| site.board.inject(4, n % 2 == 0));
    site.retains("hw/bell/state", "pressed").await;
}

#[tokio::test]
async fn an_encoder_counts_detents_from_its_last_command() {
    let site = Site::start(&(on_line("knob", "rotary_encoder", 1) + "settings.line_b=2")).await;
    site.command("hw/knob/set", "100");
    site.retains("hw/knob/position", "100").await;
    for (first, second, detents, position) in [(1, 2, 5, "105"), (2, 1, 7, "98")] {
        for level in [true, false].repeat(detents) {
            site.board.inject(first, level);
            site.board.inject(second, level);
        }
        site.retains("hw/knob/position", position).await;
    }
}

#[tokio::test]
async fn a_servo_sets_the_pulses_of_a_pwm_channel_and_ends_them_at_its_stop() {
    let chip = tempfile::tempdir().expect("a folder");
    let channel = chip.path().join("pwm1");
    fs::create_dir(&channel).expect("a folder");
    let read = |name| fs::read_to_string(channel.join(name)).unwrap_or_default();
    let config =
        format!("[[device]]\nname='arm'\ndriver='servo'\nline=1\nchip='{}'", chip.path().display());
    let site = Site::start(&config).await;
    site.reaches("arm", Running).await;
    site.command("hw/arm/set", "181");
    site.expect("hw/arm/error", "expected an angle from 0 to 180").await;
    assert_eq!(read("enable"), "");
    site.command("hw/arm/set", "45");
    site.expect("hw/arm/angle", "45").await;
    assert_eq!(["period", "duty_cycle", "enable"].map(read), ["20000000", "1250000", "1"]);
    site.hardware.stop().await;
    assert_eq!(read("enable"), "0");
}

#[tokio::test]
async fn an_orderly_stop_leaves_outputs_in_their_initial_state_and_frees_the_lines() {
    let site = Site::start(
        &(on_line("heater", "relay", 1) + &on_line("fan", "relay", 2) + "initial=true"),
    )
    .await;
    site.command("hw/heater/set", "on");
    site.command("hw/fan/set", "off");
    site.retains("hw/heater/state", "on").await;
    site.retains("hw/fan/state", "off").await;
    let board = &site.board;
    assert!(board.is_active(1) && !board.is_active(2));
    site.hardware.stop().await;
    assert!(!board.is_active(1) && board.is_active(2));
    assert!(!board.is_used(1) && !board.is_used(2));
    site.retains("hw/heater/state", "off").await;
    site.retains("hw/heater/availability", "offline").await;
}

#[tokio::test]
async fn a_changed_configuration_restarts_only_the_changed_devices() {
    let lamps = |lines: &[(&str, u32)]| -> String {
        lines.iter().map(|(name, line)| on_line(name, "led", *line) + "on_start='on'\n").collect()
    };
    let site = Site::start(&lamps(&[("a", 1), ("b", 2), ("gone", 3), ("same", 4)])).await;
    for name in ["a", "b", "gone", "same"] {
        site.reaches(name, Running).await;
    }
    site.configure(&lamps(&[("a", 2), ("b", 1), ("new", 5), ("same", 4)]));
    for name in ["a", "b", "new"] {
        site.reaches(name, Running).await;
        assert_eq!(site.status(name).last_cause, None, "its line was free");
    }
    assert_eq!([1, 2, 3, 4, 5].map(|line| site.board.changes(line)), [3, 3, 2, 1, 1]);
    site.retains("hw/gone/state", "").await;
    site.retains("hw/gone/availability", "").await;
}

#[tokio::test]
async fn a_command_within_the_deadband_is_confirmed() {
    let site = Site::start(&(on_line("flap", "servo", 3) + "deadband.angle=10")).await;
    for angle in ["40", "41"] {
        site.command("hw/flap/set", angle);
        site.retains("hw/flap/angle", angle).await;
    }
}
