//! Opens a store: lock, format check and repair of damage.
//!
//! A node must start, so damage never prevents that and costs only the damaged part: everything else is repaired
//! first ([`super::repair`], [`super::journals`]). Only a store beyond repair is quarantined as a whole and starts
//! empty. A full disk or a wrong permission is no damage. On a disk that takes no writes, the store opens for reading, and
//! the writer opens the engine later.

use std::{
    fmt::Write as _,
    fs::{self, File, OpenOptions},
    hash::BuildHasher,
    io::{self, Read, Write},
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::Arc,
};

use fjall::compaction::Leveled;
use fjall::config::{
    BloomConstructionPolicy, CompressionPolicy, FilterPolicy, FilterPolicyEntry,
    PartitioningPolicy, PinningPolicy,
};
use fjall::{CompressionType, Database, Keyspace, KeyspaceCreateOptions, LsmError, PersistMode};

use super::manifest::{Check, Depth, TableName};
use super::quarantine::{KEYSPACES, QuarantineFolder};
use super::recent::{self, Recent};
use super::report::{OpenReport, Quarantine, Repaired};
use super::view::{Skipped, View};
use super::{
    Engine, Options, Reader, Spaces, bad_sectors, disk_usage, journals, private, recovery, repair,
};
use crate::{FORMAT, FORMAT_KEY, FORMAT_WITH_PACKS, STORE_ID_KEY, Space, Stall};

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process, or another part of this one, uses it.
    #[error("the store {path} is in use by {}; two writers would destroy it, so stop the other one first", holder(*.pid))]
    Locked { path: PathBuf, pid: Option<u32> },
    #[error(
        "the store {path} has format {found}, this program knows up to {FORMAT_WITH_PACKS}; nothing was changed: start the newer program"
    )]
    Newer { path: PathBuf, found: String },
    /// An error of the operating system. The rows are unchanged.
    #[error("cannot {what} {path}: {source}; the rows are unchanged: {}", advice(.source))]
    Io { what: &'static str, path: PathBuf, source: io::Error },
    /// The engine fails on an empty directory too, after a damaged one was quarantined.
    #[error(
        "the store {path} cannot be made: {cause}; earlier rows, if any, are in {path}/data.damaged-*"
    )]
    Engine { path: PathBuf, cause: String },
    #[error("cannot start the writer of the store {path}")]
    Thread { path: PathBuf, source: io::Error },
}

/// Locks the directory as long as it exists.
pub(super) struct Lock(pub(super) File);

impl Drop for Lock {
    /// Closing is not enough: a child process has a copy of the descriptor between its fork and its exec.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

pub(super) struct Opened {
    pub(super) reader: Reader,
    /// Why the engine is not open.
    pub(super) stall: Option<Stall>,
    pub(super) skipped: Arc<Skipped>,
    pub(super) store_id: u64,
    pub(super) report: OpenReport,
    pub(super) lock: Lock,
}

const LOCK: &str = "LOCK";
pub(super) const DATA: &str = "data";
/// The engine's own version marker: `FJL` and its version.
const ENGINE_MARKER: &str = "version";
const ENGINE_VERSION: u8 = 3;
/// The engine's minimum.
const JOURNAL_BYTES: u64 = 64 * 1024 * 1024;

/// Size of the tables of backlogs. Rows are deleted at the front and added at the end, so each flush is merged with all of the first
/// level, which has four tables. Lower: more files; higher: more wear, and a merge needs more free space.
const BACKLOG_TABLE_BYTES: u64 = 4 << 20;

pub(super) enum Problem {
    Damage(String),
    Stop(OpenError),
}

/// Known facts before the data is opened.
#[derive(Clone, Copy)]
pub(super) struct OpenContext<'a> {
    /// After an engine of this process: only journal batches with these numbers are kept. Earlier ones are in tables, later ones
    /// were never synced and will be written again.
    pub(super) numbers: Option<&'a Range<u64>>,
    pub(super) check: Check<'a>,
    /// After a read error of the disk, all files may be searched for bad sectors.
    pub(super) may_read_all: bool,
}

/// Opens the engine, with further checks after each failure. A store beyond repair is not quarantined here, as the data being
/// served would then differ from the stored.
pub(super) fn open_checked(
    path: &Path,
    options: &Options,
    mut how: OpenContext,
    report: &mut OpenReport,
) -> Result<(Engine, u64), Problem> {
    let data = path.join(DATA);
    let file = |it: &TableName| data.join(format!("{KEYSPACES}/{}/tables/{}", it.space, it.id));
    let known: Vec<PathBuf> = how.check.damaged.iter().map(file).collect();
    let mut unread = [Some(known), how.may_read_all.then(|| vec![data])].into_iter().flatten();
    loop {
        let problem = match open_data(path, options, &how, report) {
            Ok(opened) => return Ok(opened),
            Err(problem) => problem,
        };
        match &problem {
            Problem::Damage(why) if how.check.depth != Depth::Whole => {
                let is_first = how.check.depth == Depth::Contents;
                how.check.depth = if is_first { Depth::Opening } else { Depth::Whole };
                tracing::warn!(path = %path.display(), why, depth = ?how.check.depth, "the store cannot be opened; checking its tables");
            }
            Problem::Stop(OpenError::Io { source, .. })
                if bad_sectors::is_medium_error(source)
                    && unread.any(|it| gives_up_unreadable(path, &it)) => {}
            _ => return Err(problem),
        }
    }
}

pub(super) fn open(path: &Path, options: &Options) -> Result<Opened, OpenError> {
    // Messages and credentials are for the node's user only. An existing directory keeps its mode.
    let parents = path.parent().map_or(Ok(()), fs::create_dir_all);
    parents
        .and_then(|()| private::create_private(path))
        .map_err(|source| io_error("make the directory", path, source))?;
    let lock = Lock::acquire(path)?;
    private::close_store(path);
    let mut report = OpenReport::default();
    let skipped = Arc::default();
    let (reader, store_id, stall) = match open_or_set_aside(path, options, &mut report) {
        Ok((engine, store_id)) => (Reader::Open(Box::new(engine)), store_id, None),
        Err(error) => {
            let Some(stall) = stall_of(path, &error) else { return Err(error) };
            let (view, store_id) = open_for_reading(path, options, &skipped).ok_or(error)??;
            (Reader::Closed(Box::new(view)), store_id, Some(stall))
        }
    };
    for cut in report.cuts.iter().filter(|cut| !cut.was_batch) {
        tracing::warn!(path = %path.display(), ?cut, "a journal ended in half a batch, as a crash leaves it; it was cut off");
    }
    for loss in report.losses() {
        tracing::error!(path = %path.display(), loss, "store.lost: acknowledged rows may be missing");
    }
    Ok(Opened { reader, stall, skipped, store_id, report, lock })
}

fn open_or_set_aside(
    path: &Path,
    options: &Options,
    report: &mut OpenReport,
) -> Result<(Engine, u64), OpenError> {
    let depth = if options.check_tables { Depth::Whole } else { Depth::Contents };
    let how =
        OpenContext { numbers: None, check: Check { depth, damaged: &[] }, may_read_all: true };
    match open_checked(path, options, how, report) {
        Ok(opened) => Ok(opened),
        Err(Problem::Stop(error)) => Err(error),
        Err(Problem::Damage(why)) => {
            let data = path.join(DATA);
            let mut quarantine = QuarantineFolder::new(path, options.quarantines_max);
            let to = quarantine
                .whole(&data)
                .map_err(|source| io_error("set aside the damaged data in", &data, source))?;
            tracing::error!(path = %path.display(), to = %to.display(), why, "a damaged store was quarantined; starting empty");
            // The quarantine includes the cut parts.
            let quarantined = Some(Quarantine { to, why });
            let quarantines_removed = quarantine.removed;
            *report = OpenReport { quarantined, quarantines_removed, ..OpenReport::default() };
            open_data(path, options, &how, report).map_err(|problem| match problem {
                Problem::Stop(error) => error,
                Problem::Damage(cause) => OpenError::Engine { path: path.to_owned(), cause },
            })
        }
    }
}

/// The stall for an error of the disk. A wrong permission does not end by itself, so it prevents the start.
fn stall_of(path: &Path, error: &OpenError) -> Option<Stall> {
    let OpenError::Io { source, .. } = error else { return None };
    let full = recovery::is_full(source) || recovery::lacks_room(path);
    let cause = format!(
        "cannot open {} for writing: {source}; its rows are read, and new ones wait in memory until the disk takes them",
        path.display()
    );
    let is_refused = source.raw_os_error() == Some(rustix::io::Errno::ACCESS.raw_os_error());
    (!is_refused).then_some(Stall { full, cause })
}

/// The rows and the id of a store, without a write. `None`: there is no store that can be read.
fn open_for_reading(
    path: &Path,
    options: &Options,
    skipped: &Arc<Skipped>,
) -> Option<Result<(View, u64), OpenError>> {
    let view = View::read(&path.join(DATA), u64::MAX, options, skipped)
        .inspect_err(
            |error| tracing::warn!(%error, "the store cannot be opened for reading either"),
        )
        .ok()?;
    let read = |key| view.get(Space::Meta, key).ok()??[..].try_into().ok().map(u64::from_be_bytes);
    let format = read(FORMAT_KEY)?;
    let store_id = read(STORE_ID_KEY)?;
    let newer = || OpenError::Newer { path: path.to_owned(), found: format.to_string() };
    Some((format <= FORMAT_WITH_PACKS).then_some((view, store_id)).ok_or_else(newer))
}

/// Whether these files or folders had bad sectors, which are now replaced.
fn gives_up_unreadable(path: &Path, files: &[PathBuf]) -> bool {
    let replaced = bad_sectors::replace_unreadable(files, &path.join("unreadable.part"));
    let replaced = replaced.inspect_err(|error| {
        tracing::error!(path = %path.display(), %error, "the disk cannot read the store's files");
    });
    replaced.is_ok_and(|places| places > 0)
}

impl Lock {
    fn acquire(path: &Path) -> Result<Self, OpenError> {
        let name = path.join(LOCK);
        let fail = |source| io_error("lock", &name, source);
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&name)
            // A lock needs no write.
            .or_else(|error| File::open(&name).ok().filter(|_| name.is_file()).ok_or(error))
            .map_err(fail)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(fs::TryLockError::WouldBlock) => {
                let mut text = String::new();
                let pid = file
                    .take(16)
                    .read_to_string(&mut text)
                    .ok()
                    .and_then(|_| text.trim().parse().ok());
                return Err(OpenError::Locked { path: path.to_owned(), pid });
            }
            Err(fs::TryLockError::Error(source)) => return Err(fail(source)),
        }
        // For operators only; unnecessary on a full disk.
        let pid = format!("{}\n", std::process::id());
        let _ = file.set_len(0).and_then(|()| file.write_all(pid.as_bytes()));
        Ok(Self(file))
    }
}

fn open_data(
    path: &Path,
    options: &Options,
    how: &OpenContext,
    report: &mut OpenReport,
) -> Result<(Engine, u64), Problem> {
    let data = path.join(DATA);
    check_marker(path, &data)?;
    undo_creation(&data).map_err(|error| classify(path, error.into()))?;
    let mut quarantine = QuarantineFolder::new(path, options.quarantines_max);
    let repaired = repair::repair_all(path, &data, options, how.check, &mut quarantine, report)
        .and_then(|()| mark(&data))
        .and_then(|()| journals::repair(&data, how.numbers, &mut quarantine, report));
    report.quarantines_removed.append(&mut quarantine.removed);
    let journal_bytes = repaired.map_err(|error| classify(path, error.into()))?;
    let was_closed = journals::was_closed(&data);
    private::create_private(&data).map_err(|error| classify(path, error.into()))?;
    let opened = catch_unwind(AssertUnwindSafe(|| open_engine(&data, options, report)));
    let (mut engine, was_there) = match opened {
        Ok(opened) => opened.map_err(|error| classify(path, error))?,
        Err(_) => return Err(Problem::Damage("the engine panicked on it".into())),
    };
    engine.journal_bytes = journal_bytes;
    if report.created {
        repair::mark_options(&data);
    }
    let damaged = engine.read_packs(disk_usage::pack_bytes(path, options));
    let lost = damaged.map_err(|error| classify(path, error))?;
    if lost > 0 {
        let why = "packs cannot be decoded".to_owned();
        report.repaired.push(Repaired { space: recent::KEYSPACE.to_owned(), why, lost });
    }
    let store_id = check_rows(path, options, &engine, &was_there, was_closed, report)?;
    note_end(path);
    Ok((engine, store_id))
}

pub(super) fn note_end(path: &Path) {
    if let Err(error) = journals::note_end(&path.join(DATA)) {
        tracing::debug!(%error, "cannot record the end of the journal; lost rows may go unnoticed");
    }
}

fn check_marker(path: &Path, data: &Path) -> Result<(), Problem> {
    match fs::read(data.join(ENGINE_MARKER)) {
        Ok(marker)
            if marker.len() == 4 && marker.starts_with(b"FJL") && marker[3] > ENGINE_VERSION =>
        {
            let found = format!("engine {}", marker[3]);
            Err(Problem::Stop(OpenError::Newer { path: path.to_owned(), found }))
        }
        Ok(_) => Ok(()), // anything else is damage, and repaired
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(classify(path, error.into())),
    }
}

/// The engine creates its journal before its marker, and fails on a journal that an interrupted first start has left.
fn undo_creation(data: &Path) -> io::Result<()> {
    let journal = data.join("0.jnl");
    let has_no_space = fs::read_dir(data.join(KEYSPACES)).is_ok_and(|mut all| all.next().is_none());
    if !has_no_space || !journal.is_file() || data.join(ENGINE_MARKER).exists() {
        return Ok(());
    }
    // A journal begins with its first batch, and is filled with zeros beforehand.
    let mut start = Vec::new();
    File::open(&journal)?.take(4_096).read_to_end(&mut start)?;
    if start.iter().all(|byte| *byte == 0) { fs::remove_file(journal) } else { Ok(()) }
}

/// Writes the engine's marker and lock file if they are missing.
fn mark(data: &Path) -> io::Result<()> {
    if !data.join(KEYSPACES).join("0").is_dir() {
        return Ok(()); // there is no store yet
    }
    let marker = data.join(ENGINE_MARKER);
    let expected = [b'F', b'J', b'L', ENGINE_VERSION];
    if fs::read(&marker).is_ok_and(|found| found == expected) && data.join("lock").exists() {
        return Ok(());
    }
    let file = OpenOptions::new().create(true).append(true).open(data.join("lock"))?;
    file.sync_all()?;
    let next = data.join("version.next");
    fs::write(&next, expected)?;
    File::open(&next)?.sync_all()?;
    fs::rename(&next, &marker)?;
    File::open(data)?.sync_all()
}

pub(super) fn make_empty(data: &Path, options: &Options) -> fjall::Result<()> {
    open_engine(data, options, &mut OpenReport::default()).map(drop)
}

/// Opens the database and all spaces. Returns which spaces existed.
fn open_engine(
    data: &Path,
    options: &Options,
    report: &mut OpenReport,
) -> fjall::Result<(Engine, Vec<Space>)> {
    report.created = !data.join(ENGINE_MARKER).try_exists()?;
    let database = Database::builder(data)
        .cache_size(options.cache_bytes)
        .max_cached_files(Some(options.files_max.max(10))) // below 10 the engine panics
        .max_journaling_size(JOURNAL_BYTES)
        .journal_compression(CompressionType::None) // see the `journal` module
        .worker_threads(options.workers.max(1))
        .open()?;
    let was_there: Vec<Space> =
        Space::ALL.into_iter().filter(|space| database.keyspace_exists(space.name())).collect();
    // The filter of a large table exceeds the cache. Unless pinned, it is read anew for each row.
    let make = || {
        KeyspaceCreateOptions::default()
            .max_memtable_size(options.memtable_bytes)
            .filter_block_pinning_policy(PinningPolicy::all(true))
            .index_block_pinning_policy(PinningPolicy::all(true))
    };
    let spaces = Space::ALL.into_iter().map(|space| {
        let is_backlog = recent::SPACES.contains(&space);
        database.keyspace(space.name(), || {
            if is_backlog { for_backlogs(make(), table_bytes(space, data)) } else { make() }
        })
    });
    let mut spaces = spaces.collect::<fjall::Result<Vec<Keyspace>>>()?;
    // The store flushes this memtable itself, when most packs in it are deleted.
    spaces.push(database.keyspace(recent::KEYSPACE, || make().max_memtable_size(JOURNAL_BYTES))?);
    let spaces = Spaces(spaces);
    let recent = Recent::default();
    let flushes = super::flushes::Flushes::new(options.memtable_bytes);
    Ok((Engine { database, spaces, recent, flushes, journal_bytes: 0 }, was_there))
}

/// The time of a merge follows its rows, so the small rows of queues get smaller tables. Bodies get larger tables on a disk above
/// 8 GB, which has room for thousands of tables.
fn table_bytes(space: Space, data: &Path) -> u64 {
    if space != Space::Messages {
        return BACKLOG_TABLE_BYTES / 4;
    }
    let disk_bytes = disk_usage::total_bytes(data).unwrap_or(0);
    (disk_bytes / 2_048).clamp(BACKLOG_TABLE_BYTES, 2 * BACKLOG_TABLE_BYTES)
}

/// The options of a key space that may have a hundred million rows. When they change, [`repair::OPTIONS_MARKER`] needs a new name.
fn for_backlogs(options: KeyspaceCreateOptions, table_bytes: u64) -> KeyspaceCreateOptions {
    // The engine would compress rows, and shrink and divide filters, only in compactions, which most tables never see.
    let filter = FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(10.0));
    let options = options
        .data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4))
        .filter_policy(FilterPolicy::new([filter]))
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
        .filter_block_pinning_policy(PinningPolicy::all(false))
        .index_block_pinning_policy(PinningPolicy::all(false));
    let leveled = Leveled::default().with_table_target_size(table_bytes);
    options.compaction_strategy(Arc::new(leveled))
}

/// Checks the format and returns the store id. Writes both for a new store, and a new id when rows may be lost.
fn check_rows(
    path: &Path,
    options: &Options,
    engine: &Engine,
    was_there: &[Space],
    was_closed: bool,
    report: &mut OpenReport,
) -> Result<u64, Problem> {
    let read = |key: &[u8]| {
        let value = engine.space(Space::Meta).get(key).map_err(|error| classify(path, error))?;
        let number = |value: &[u8]| value.try_into().map(u64::from_be_bytes);
        let damage =
            |_| Problem::Damage(format!("the row {} is no number", String::from_utf8_lossy(key)));
        value.map(|value| number(&value).map_err(damage)).transpose()
    };
    let stored = read(FORMAT_KEY)?;
    let format = stored.map(crate::upgraded);
    if format != Some(FORMAT_WITH_PACKS) {
        // The store had no packs to lose. A store of an earlier release does not even have their folder.
        report.repaired.retain(|one| one.space != recent::KEYSPACE || one.why != repair::MISSING);
    }
    let id = match (format, read(STORE_ID_KEY)?) {
        (Some(format), _) if format > FORMAT_WITH_PACKS => {
            let found = format.to_string();
            return Err(Problem::Stop(OpenError::Newer { path: path.to_owned(), found }));
        }
        (Some(FORMAT | FORMAT_WITH_PACKS), Some(id)) => {
            // All spaces are created before the format is written, so a missing one was lost.
            report.spaces_lost =
                Space::ALL.into_iter().filter(|space| !was_there.contains(space)).collect();
            Some(id)
        }
        (format, id) => {
            let has_rows = |space| engine.space(space).first_key_value().is_some();
            let is_new = !was_closed && !Space::ALL.into_iter().any(has_rows);
            report.created |= is_new;
            // A missing journal is reported with its rows already.
            if !is_new && report.journals_lost.is_empty() {
                tracing::error!(
                    ?format,
                    ?id,
                    "the rows with the store's format and id are missing"
                );
                report.spaces_lost.push(Space::Meta);
            }
            None
        }
    };
    let id = match id.filter(|_| !report.may_have_lost()) {
        Some(id) if format == stored => return Ok(id),
        Some(id) => id,
        None => options.store_id_seed.filter(|_| id.is_none()).unwrap_or_else(draw_id),
    };
    let mut batch = engine.database.batch().durability(Some(PersistMode::SyncAll));
    let format = format.filter(|format| *format == FORMAT_WITH_PACKS).unwrap_or(FORMAT);
    batch.insert(engine.space(Space::Meta), FORMAT_KEY, format.to_be_bytes());
    batch.insert(engine.space(Space::Meta), STORE_ID_KEY, id.to_be_bytes());
    batch.commit().map_err(|error| classify(path, error))?;
    Ok(id)
}

/// A random id: the keys of a `RandomState` come from the operating system; time and process id separate two forks.
#[expect(clippy::disallowed_methods, reason = "the time is only entropy here")]
fn draw_id() -> u64 {
    std::hash::RandomState::new().hash_one((std::time::SystemTime::now(), std::process::id()))
}

/// Distinguishes damage from errors an operator must fix.
fn classify(path: &Path, error: fjall::Error) -> Problem {
    match error {
        fjall::Error::Io(source) | fjall::Error::Storage(LsmError::Io(source)) => {
            if is_damage(&source) {
                Problem::Damage(source.to_string())
            } else {
                Problem::Stop(io_error("open", &path.join(DATA), source))
            }
        }
        fjall::Error::Locked => {
            Problem::Stop(OpenError::Locked { path: path.to_owned(), pid: None })
        }
        // A worker failed while opening; its cause is unknown, so keep the data.
        fjall::Error::Poisoned => {
            let source = io::Error::other("the engine failed in the background, see its log");
            Problem::Stop(io_error("open", &path.join(DATA), source))
        }
        other => Problem::Damage(other.to_string()),
    }
}

/// Whether an error means missing, short or invalid files. I/O errors of the medium do not count: the rows may be
/// readable later.
pub(super) fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{
        AlreadyExists, InvalidData, InvalidInput, IsADirectory, NotADirectory, NotFound, Other,
        UnexpectedEof,
    };
    let kind = error.kind();
    matches!(
        kind,
        AlreadyExists
            | InvalidData
            | InvalidInput
            | IsADirectory
            | NotADirectory
            | NotFound
            | UnexpectedEof
    ) || (kind == Other && error.raw_os_error().is_none())
}

pub(super) fn io_error(what: &'static str, path: &Path, source: io::Error) -> OpenError {
    OpenError::Io { what, path: path.to_owned(), source }
}

fn holder(pid: Option<u32>) -> String {
    let mut text = String::from("another process");
    if let Some(pid) = pid {
        let _ = write!(text, " (pid {pid})"); // writing to a String does not fail
    }
    text
}

fn advice(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::PermissionDenied => "let the user this runs as read and write there",
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "free space on that file system"
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            "mount it writable; the kernel may have found errors on it, see dmesg"
        }
        _ => "check the disk (dmesg) and the limits of this process, then start again",
    }
}
