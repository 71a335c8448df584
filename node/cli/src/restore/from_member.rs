//! `outpost restore --from`: replaces the store of a stopped member by its copy at another member.

use std::fmt::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use clap::Args;
use outpost_model::counted;
use outpost_node::features::copy::start::{self, Fetched};

use crate::failure::Failure;
use crate::{config, local, output, store};

#[derive(Debug, Args)]
pub struct FromMember {
    /// Fetch this node's copy from a member: its name, or HOST:PORT if this node has no seeds
    #[arg(long, value_name = "MEMBER", conflicts_with_all = ["file", "check", "dir", "data_dir"])]
    from: Option<String>,
    /// With --from: the id of the copy, if that member has several
    #[arg(long, value_name = "ID", requires = "from", value_parser = parse_id)]
    copy: Option<u64>,
    /// With --from: this node's configuration [default: $OUTPOST_CONFIG, ./outpost.toml, /etc/outpost/outpost.toml]
    #[arg(short, long, value_name = "FILE", requires = "from")]
    config: Option<PathBuf>,
}

impl FromMember {
    pub fn run(&self) -> Result<(), Failure> {
        let from = self.from.as_deref().expect("the parser demands a file or --from");
        let file = local::find(self.config.as_deref());
        let config = config::load(file.clone(), Vec::new())?;
        let fetched = output::runtime()?.block_on(start::restore(&config, from, self.copy));
        let Fetched { holder, rows, messages, former } = fetched.map_err(|why| {
            Failure::new(format!("cannot restore from {from}: {why}. Nothing was changed"))
        })?;
        let data_dir = &config.node.data_dir;
        let found = std::fs::metadata(data_dir);
        found.and_then(|it| store::give_back(data_dir, (it.uid(), it.gid()))).map_err(|why| {
            Failure::new(format!("cannot give {} to its owner: {why}", data_dir.display()))
        })?;
        let mut report = format!(
            "restored the copy of {} from {holder}: {}, {}\n",
            config.node.name,
            counted(rows as usize, "row"),
            counted(messages as usize, "waiting message")
        );
        if let Some(former) = former {
            let former = former.display();
            let _ = writeln!(
                report,
                "The former store is in {former}; delete that folder when the node works."
            );
        }
        let start = file.map_or("outpost node".to_owned(), |file| local::start_command(&file));
        output::print(&format!("{report}Start the node:\n  {start}\n"))
    }
}

fn parse_id(text: &str) -> Result<u64, String> {
    u64::from_str_radix(text, 16)
        .map_err(|_| "an id has 16 hexadecimal digits; `outpost status` shows it".to_owned())
}
