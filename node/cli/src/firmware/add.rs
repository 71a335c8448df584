//! `outpost firmware add`: makes a release of files, signs it, and sends both to a node.

use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use outpost_node::system::clock;
use outpost_release::format::{self, END_BYTES, Flaw};
use outpost_release::{Envelope, File, Release};

use super::{signing, upload};
use crate::api::Api;
use crate::failure::Failure;
use crate::key::lifetime_s;
use crate::output;
use crate::sites::Selectors;

/// Sign files as a release and add it to the cluster; repeat the command to resume an upload
#[derive(Debug, Args)]
#[command(after_help = "Example:
  outpost firmware add pump-2.0.swu --name pump-os --version 2.0 --for model=P3 --sign alice.key
  outpost firmware add pump-2.0.swu --name pump-os --version 2.0 --sign alice.key --out pump-2.0.json
  outpost firmware add pump-2.0.swu --release pump-2.0.json")]
pub struct Add {
    /// The image, and further files
    #[arg(required_unless_present_any = ["release", "public"])]
    files: Vec<PathBuf>,
    /// Name of the software
    #[arg(long, required_unless_present = "release")]
    name: Option<String>,
    /// The version that devices report after the update
    #[arg(long, required_unless_present = "release")]
    version: Option<String>,
    /// Only for devices with this attribute, such as model=P3,P4; may be repeated
    #[arg(long = "for", value_name = "ATTRIBUTE=VALUES", value_parser = requirement)]
    requires: Vec<(String, Vec<String>)>,
    /// Lower versions of this name are never offered again, not even by an undo
    #[arg(long, value_name = "VERSION")]
    floor: Option<String>,
    /// Time after which the release is no longer offered, such as 90d, or `never`
    #[arg(long, value_name = "TIME", default_value = "1y", value_parser = lifetime_s)]
    expires: u32,
    /// A file that needs no credentials and no ticket, such as the .zck of a delta; may be repeated
    #[arg(long, value_name = "FILE")]
    public: Vec<PathBuf>,
    /// The `part` for clients of hawkBit's device API, such as os or bApp
    #[arg(long)]
    part: Option<String>,
    /// File with a private key from `outpost firmware keygen`; may be repeated
    #[arg(long, value_name = "KEY")]
    sign: Vec<PathBuf>,
    /// Write the release to this file for further signatures, and send nothing
    #[arg(long, value_name = "FILE", conflicts_with = "sites")]
    out: Option<PathBuf>,
    /// Take the release from this file, which --out has written
    #[arg(long, value_name = "FILE", conflicts_with_all = ["name", "version", "requires", "floor", "expires", "public", "part"])]
    release: Option<PathBuf>,
    #[command(flatten)]
    selectors: Selectors,
    #[command(flatten)]
    api: Api,
}

impl Add {
    pub fn run(&self) -> Result<(), Failure> {
        if self.sign.is_empty() && self.release.is_none() && self.out.is_none() {
            return Err(Failure::usage(
                "a release needs a signature; give --sign with a key from `outpost firmware keygen`",
            ));
        }
        if let Some(out) = self.out.as_ref().filter(|out| is_other_file(out)) {
            return Err(Failure::new(format!(
                "{} exists and is no release file; choose another name for --out",
                out.display()
            )));
        }
        let keys = self
            .sign
            .iter()
            .map(|path| crate::key_files::read_key(path))
            .collect::<Result<Vec<_>, _>>()?;
        let mut paths = self.files.clone();
        paths.extend(self.public.iter().filter(|path| !self.files.contains(path)).cloned());
        let mut files = describe(&paths)?;
        files
            .iter_mut()
            .zip(&paths)
            .for_each(|(file, path)| file.public = self.public.contains(path));
        let (mut envelope, release) = match &self.release {
            Some(path) => signing::read_release(path)?,
            None => self.new_release(files.clone())?,
        };
        check_named(&release, &files)?;
        keys.iter().try_for_each(|key| signing::sign(&mut envelope, key))?;
        if let Some(out) = &self.out {
            crate::key_files::write(out, &envelope.encode(), 0o644)?;
            return output::print(&format!(
                "wrote {}: {}",
                out.display(),
                signing::summary(&release)
            ));
        }
        upload::run(
            &self.api,
            &envelope.encode(),
            &files.iter().map(|file| file.sha256).zip(paths).collect(),
        )?;
        output::print(&format!("added {}", signing::summary(&release)))?;
        match &self.selectors.sites[..] {
            [] => Ok(()),
            sites => super::send(&self.api, &release.id(), sites),
        }
    }

    fn new_release(&self, files: Vec<File>) -> Result<(Envelope, Release), Failure> {
        let signed_s = signing_time_s(clock::now().wall_ms)?;
        let mut release = Release {
            name: self.name.clone().unwrap_or_default(),
            version: self.version.clone().unwrap_or_default(),
            floor: self.floor.clone(),
            expires_s: (self.expires > 0).then(|| signed_s + u64::from(self.expires)),
            signed_s,
            part: self.part.clone(),
            files,
            ..Release::default()
        };
        for (attribute, values) in self.requires.clone() {
            release.requires.entry(attribute).or_default().extend(values);
        }
        release.check().map_err(Failure::new)?;
        Ok((Envelope::new(&release), release))
    }
}

/// A release has its date from the machine that signs it, which need not run a node.
fn signing_time_s(wall_ms: u64) -> Result<u64, Failure> {
    if wall_ms < crate::init::CLOCK_MS_MIN {
        return Err(Failure::new(format!(
            "this machine's clock shows {}, so the release would be expired at once; set the clock, \
             or sign on another machine with --out and add that file with --release",
            clock::utc(wall_ms)
        )));
    }
    Ok(wall_ms / 1_000)
}

pub fn describe(paths: &[PathBuf]) -> Result<Vec<File>, Failure> {
    let one = |path: &PathBuf| {
        describe_one(path)
            .map_err(|why| Failure::new(format!("cannot use {}: {why}", path.display())))
    };
    paths.iter().map(one).collect()
}

/// Checks that the release has each of these files, under any name.
pub fn check_named(release: &Release, files: &[File]) -> Result<(), Failure> {
    for file in files {
        let is_same = |signed: &File| {
            File { name: signed.name.clone(), public: signed.public, ..file.clone() } == *signed
        };
        if !release.files.iter().any(is_same) {
            let why = match release.file(&file.name) {
                Some(signed) if file.size < signed.size => {
                    format!("it is truncated, with {} of {} bytes", file.size, signed.size)
                }
                _ => "its digests differ".to_owned(),
            };
            return Err(Failure::new(format!(
                "{} is no file of {}: {why}; use the file that was signed",
                file.name,
                release.id()
            )));
        }
    }
    Ok(())
}

fn describe_one(path: &Path) -> io::Result<File> {
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("it is no regular file"));
    }
    let mut content = std::fs::File::open(path)?;
    let file = outpost_images::describe(
        &path.file_name().unwrap_or_default().to_string_lossy(),
        &mut content,
    )?;
    let length = file.size.min(END_BYTES);
    let mut head = vec![0; length as usize];
    let mut tail = vec![0; length as usize];
    content.read_exact_at(&mut head, 0)?;
    content.read_exact_at(&mut tail, file.size - length)?;
    match format::check(&file.name, file.size, &head, &tail) {
        Ok(()) => {}
        Err(flaw @ Flaw::Foreign(_)) => eprintln!("warning: {} {flaw}", path.display()),
        Err(flaw) => return Err(io::Error::other(format!("it {flaw}"))),
    }
    Ok(file)
}

fn is_other_file(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| found.len() > 0) && signing::read_release(path).is_err()
}

fn requirement(text: &str) -> Result<(String, Vec<String>), &'static str> {
    let (attribute, values) = text.split_once('=').unwrap_or_default();
    let values: Vec<_> = values.split(',').map(|value| value.trim().to_owned()).collect();
    if values.iter().any(|value| value.is_empty() || value.contains('=')) {
        return Err("write it like model=P3 or model=P3,P4, with one --for for each attribute");
    }
    Ok((attribute.trim().to_owned(), values))
}
