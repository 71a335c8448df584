//! Makes the nodes of a run with the commands of the guides, and installs the world's devices and rules.
//!
//! The lab then changes the addresses in the files to those of the run, and takes TLS off the HTTP API.

use std::fs;

use outpost_twin_core::disturbance::Disturbance;
use outpost_twin_core::names;
use outpost_twin_core::plan::{CLOUD, Layout, SITE};
use serde_json::{Value, json};

use crate::api::Request;
use crate::ballast::Ballast;
use crate::installation;
use crate::lab::{Lab, Played};
use crate::operator;

/// A file at the desk.
const BACKUP: &str = "site.tar.gz";

impl Lab<'_> {
    pub fn set_up(&mut self) -> Played {
        if self.plan.layout != Layout::Lone {
            self.make_cloud()?;
        }
        match self.plan.layout {
            Layout::Lone => self.init(SITE)?,
            Layout::Members => self.join_member()?,
            Layout::Leaf => {
                let body = json!({"alike": self.plan.disturbance == Disturbance::Alike});
                self.join_leaf(format!("/api/v1/leaves/{}", names::SITE), body)?;
            }
        }
        self.configure(SITE)?;
        self.start(SITE)?;
        let office = operator::office(self.plan);
        for device in &self.world.devices {
            if operator::added_at(device).is_none() {
                let answer = self.ask(&operator::addition(office, device))?;
                self.keep_key(device.name, &answer);
            }
        }
        if self.plan.disturbance == Disturbance::Ballast {
            self.add_ballast()?;
        }
        for (name, rule) in installation::rules(self.world, self.plan) {
            let node = if rule.get("sites").is_some() { SITE } else { office };
            let path = format!("/api/v1/rules/{name}");
            self.ask(&Request::with(office, "PUT", path.clone(), rule))?;
            self.ask(&Request::get(node, path))?;
        }
        self.wait(|lab| match lab.devices.absent(lab.now) {
            Some(name) => Err(format!("{name} cannot connect").into()),
            None => Ok(()),
        })
    }

    pub fn back_up(&mut self) -> Played {
        self.command(&["backup", BACKUP, "-c", &self.path(SITE, "outpost.toml")]).map(drop)
    }

    pub fn restore(&mut self) -> Played {
        let data = self.path(SITE, "data");
        fs::remove_dir_all(&data)?;
        self.command(&["restore", BACKUP, "--data-dir", &data]).map(drop)
    }

    /// Gives the site an empty disk and a new join command.
    pub fn make_spare(&mut self) -> Played {
        fs::remove_dir_all(self.home(SITE))?;
        self.join_leaf(format!("/api/v1/leaves/{}/line", names::SITE), json!({}))?;
        self.configure(SITE)
    }

    /// Starts a node. A machine with timesyncd reaches its server first, unless the clock is to be wrong.
    pub fn start(&mut self, node: usize) -> Played {
        if !self.has_wrong_clock(node) && self.has_timesyncd(node) {
            self.machines[node].synchronize(self.date())?;
        }
        let file = self.path(node, "outpost.toml");
        Ok(self.machines[node].start(self.program, &["node", "-c", &file])?)
    }

    pub fn has_timesyncd(&self, node: usize) -> bool {
        node == CLOUD || self.plan.has_timesyncd
    }

    fn make_cloud(&mut self) -> Played {
        self.init(CLOUD)?;
        let file = self.path(CLOUD, "outpost.toml");
        let door = self.links.door(CLOUD).to_string();
        self.command(&["leaf", "init", "-c", &file, "--advertise", &door])?;
        self.configure(CLOUD)?;
        self.start(CLOUD)?;
        self.ask(&Request::get(CLOUD, "/api/v1/cluster")).map(drop)
    }

    fn init(&mut self, node: usize) -> Played {
        let name = self.plan.node_names()[node];
        self.command(&["init", "--dir", &self.path(node, ""), "--name", name]).map(drop)
    }

    /// The relay carries only the packets of nodes, so the command dials the hub's real address.
    fn join_leaf(&mut self, path: String, mut body: Value) -> Played {
        body["at"] = json!(self.ports[CLOUD].cluster.to_string());
        let answer = self.ask(&Request::with(CLOUD, "POST", path, body))?;
        let line = answer["line"].as_str().ok_or("the hub has made no join command")?;
        let mut words: Vec<_> =
            line.split_whitespace().skip_while(|word| *word != "leaf").collect();
        let folder = self.path(SITE, "");
        words.extend(["--dir", &folder, "--no-start"]);
        self.command(&words).map(drop)
    }

    fn join_member(&mut self) -> Played {
        self.init(SITE)?;
        let ca = self.path(CLOUD, "cluster");
        let printed = self.command(&["ca", "token", "--dir", &ca, "--name", names::SITE])?;
        let printed = printed + &self.machines[CLOUD + 1].read("log");
        let word = |start| printed.split_whitespace().rfind(|word| word.starts_with(start));
        let (token, fingerprint) =
            word("opj-").zip(word("SHA256:")).ok_or("no token is printed")?;
        let cloud = self.ports[CLOUD].cluster.to_string();
        let folder = self.path(SITE, "cluster");
        let door = self.links.door(SITE).to_string();
        let mut words = vec!["node", "join", &cloud, "--name", names::SITE, "--token", token];
        words.extend(["--fingerprint", fingerprint, "--dir", &folder, "--advertise", &door]);
        let section = self.command(&words)?;
        fs::create_dir_all(self.path(SITE, "conf.d"))?;
        Ok(fs::write(self.path(SITE, "conf.d/cluster.toml"), section)?)
    }

    fn add_ballast(&mut self) -> Played {
        let path = format!("/api/v1/devices/{}", names::BALLAST);
        let answer = self.ask(&Request::with(SITE, "POST", path, json!({"roles": ["device"]})))?;
        let key = answer["key"].as_str().ok_or("the ballast has got no key")?;
        self.ballast = Some(Ballast::connect(self.world, self.ports[SITE].mqtt, key)?);
        Ok(())
    }

    fn configure(&self, node: usize) -> Played {
        let ports = self.ports[node];
        let file = self.path(node, "outpost.toml");
        let mut text = fs::read_to_string(&file)?;
        let https = "0.0.0.0:18080\"\ncert = \"server.pem\"\nkey = \"server.key\"";
        for (old, new) in [
            ("127.0.0.1:1883", ports.mqtt.to_string()),
            ("0.0.0.0:8883", format!("{}:0", ports.mqtt.ip())),
            (https, format!("{}\"", ports.http)),
        ] {
            if !text.contains(old) {
                return Err(format!("{file} lacks {old}").into());
            }
            text = text.replace(old, &new);
        }
        fs::write(file, text)?;
        fs::create_dir_all(self.path(node, "conf.d"))?;
        for entry in fs::read_dir(self.path(node, "conf.d"))? {
            let path = entry?.path();
            let text = fs::read_to_string(&path)?;
            fs::write(path, text.lines().map(|it| self.readdress(node, it)).collect::<String>())?;
        }
        Ok(fs::write(self.path(node, "conf.d/world.toml"), self.settings(node))?)
    }

    /// A line of `[cluster]`, for the lab's relay.
    fn readdress(&self, node: usize, line: &str) -> String {
        match line.split_once(" = ") {
            Some(("bind", _)) => format!("bind = '{}'\n", self.ports[node].cluster),
            Some(("seeds", _)) => format!("seeds = ['{}']\n", self.links.door(CLOUD)),
            _ => format!("{line}\n"),
        }
    }

    fn settings(&self, node: usize) -> String {
        let is_leaf_layout = self.plan.layout == Layout::Leaf;
        let mut text = String::new();
        if node == SITE || !is_leaf_layout {
            text += &installation::access_and_watches(self.world);
        }
        let lacks_sink = node == CLOUD && self.plan.disturbance == Disturbance::Uneven;
        if (node == CLOUD || !is_leaf_layout) && !lacks_sink {
            text += &installation::sink(self.webhook.address());
        }
        if node == SITE {
            text += &installation::hardware(self.world, self.plant.address());
        }
        text
    }

    fn path(&self, node: usize, name: &str) -> String {
        self.home(node).join(name).display().to_string()
    }
}
