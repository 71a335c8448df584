//! Obstacles on a machine that is a temporary folder.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::PathBuf;

use super::*;
use crate::Drivers;

const SERIAL: &str = "driver='serial'\nport='@/dev/ttyS1'";

#[test]
fn a_missing_port_names_its_overlay_or_container_flag() {
    let site = Site::new();
    site.check("driver='lm75'\nport='@/dev/i2c-1'", "dtparam=i2c_arm=on");
    site.check("driver='mcp3208'\nport='@/dev/spidev0.0'", "dtparam=spi=on");
    site.check("driver='w1'\nport='28-1'", "dtoverlay=w1-gpio");
    site.check("driver='servo'\nchip='@/sys/class/pwm/pwmchip0'", "dtoverlay=pwm");
    site.check("driver='nmea'\nport='usb:0403:6001'", "not plugged in");
    site.write(".dockerenv", "", 0o644);
    site.check("driver='led'\nchip='@/dev/gpiochip0'", "docker run --device @/dev/gpiochip0");
}

#[test]
fn a_closed_port_names_the_rule_or_the_group() {
    let site = Site::new();
    let port = site.write("dev/ttyS1", "", 0o600);
    let _ = chown(&port, None, Some(20)); // only root can, and only root must
    let gid = port.metadata().unwrap().gid();
    site.write("etc/passwd", "outpost:x:54321:54321::/:\n", 0o644);
    site.write("etc/group", &format!("dialout:x:{gid}:ann\n"), 0o644);
    site.check(SERIAL, "60-outpost.rules");
    site.write("dev/ttyS1", "", 0o660);
    site.check(SERIAL, "sudo usermod -aG dialout outpost");
    site.write(".dockerenv", "", 0o644);
    site.check(SERIAL, &format!("--group-add {gid}"));
    site.write("etc/group", &format!("dialout:x:{gid}:ann,outpost\n"), 0o644);
    site.check(SERIAL, "Ok(");
}

#[test]
fn a_busy_port_names_its_holder() {
    let site = Site::new();
    symlink(site.write("dev/ttyS1", "", 0o666), site.path("proc/77/fd/3")).unwrap();
    site.write("proc/77/comm", "outpost\n", 0o644);
    site.check(SERIAL, "Ok(");
    site.write("proc/77/comm", "gpsd\n", 0o644);
    site.check(SERIAL, "kill 77");
    site.write("proc/77/cgroup", "0::/system.slice/gpsd.service\n", 0o644);
    site.check(SERIAL, "disable --now gpsd.service");
    site.write("proc/consoles", "ttyS1   -W- (EC p a)  4:65\n", 0o644);
    site.check(SERIAL, "serial-getty@ttyS1");

    site.write("dev/i2c-1", "", 0o666);
    symlink("../drivers/lm75", site.path("sys/bus/i2c/devices/1-0048/driver")).unwrap();
    site.check("driver='tmp102'\nport='@/dev/i2c-1'", "drivers/lm75/unbind");
    site.check("driver='tmp102'\nport='@/dev/i2c-1'\naddress=0x49", "Ok(");
}

#[test]
fn two_kernel_devices_of_one_name_are_told_apart_by_their_place() {
    let site = Site::new();
    for (folder, place) in [("hwmon0", "1-0048"), ("hwmon1", "1-0049")] {
        let name = site.write(&format!("sys/class/hwmon/{folder}/name"), "lm75\n", 0o644);
        symlink(site.write(place, "", 0o644), name.with_file_name("device")).unwrap();
    }
    site.check("driver='hwmon'\nport='lm75'", "hwmon0 = lm75 = 1-0048, hwmon1 = lm75 = 1-0049");
    site.check("driver='hwmon'\nport='1-0049'", "Ok(Some(\"@/sys/class/hwmon/hwmon1");
}

#[test]
fn a_gateway_is_dialled_while_the_node_is_stopped() {
    let gateway = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let keys = format!("name='a'\ndriver='serial'\nport='tcp://{}'", gateway.local_addr().unwrap());
    let device: DeviceConfig = toml::from_str(&keys).unwrap();
    let checked = device.check(&Drivers::built_in()).unwrap();
    let finding = |is_running| {
        let machine = Machine { root: "/".into(), user: User::Caller, is_running };
        examine(&machine, &HardwareConfig::default(), &device, &checked)
    };
    assert_eq!(finding(false), Ok(Some(device.port.clone())));
    drop(gateway);
    assert!(finding(false).unwrap_err().cause.contains("Connection refused"));
    assert_eq!(finding(true), Ok(None));
}

struct Site(tempfile::TempDir);

impl Site {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, file: &str) -> PathBuf {
        let path = self.0.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        path
    }

    fn write(&self, file: &str, text: &str, mode: u32) -> PathBuf {
        let path = self.path(file);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        path
    }

    /// `@` stands for the folder.
    #[track_caller]
    fn check(&self, keys: &str, expected: &str) {
        let root = self.0.path().to_str().unwrap();
        let text = format!("sysfs_dir='@/sys'\ndev_dir='@/dev'\n[[device]]\nname='a'\n{keys}");
        let hardware: HardwareConfig = toml::from_str(&text.replace('@', root)).unwrap();
        let machine = Machine {
            root: root.into(),
            user: User::Service { uid: 54_321, gid: 54_321 },
            is_running: true,
        };
        let device = &hardware.device[0];
        let found =
            examine(&machine, &hardware, device, &device.check(&Drivers::built_in()).unwrap());
        let found = format!("{found:?}").replace(root, "@");
        assert!(found.contains(expected), "{found}");
    }
}
