//! Shows a run of `outpost lab chaos`: progress while it runs, the live page of `--console`, and the report at the end.

use std::cell::RefCell;
use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use outpost_chaos::judge::Verdict;
use outpost_chaos::report::{
    About, DOCTYPE, Judgement, Origin, count, duration, quoted, seconds, shown,
};
use outpost_chaos::timeline::{Micros, Timeline};
use outpost_lab::clients::Meter;
use outpost_lab::view::View;
use outpost_lab::watch::Watch;
use tokio::task::JoinSet;

use super::audience::BROWSER_WITHIN;
use super::live::Live;
use super::progress::{Mark, Progress};
use crate::console;
use crate::failure::Failure;
use crate::output::{self, Paint};

/// The interval of the line of figures in a log.
const STATUS_EVERY: Micros = 10_000_000;
/// In the folder of the run.
const LOG_FILE: &str = "progress.log";
/// With more nodes, a fault at a hub would print two lines for the mode of each leaf.
const NODES_WITH_MODE_LINES_MAX: usize = 12;

#[derive(Debug, Args)]
pub struct ShowArgs {
    /// Where the report is written, as one page of HTML
    #[arg(long, value_name = "FILE", default_value = "chaos-report.html")]
    report: PathBuf,
    /// Show the run live in a browser, and keep the nodes running until Ctrl-C
    #[arg(long)]
    pub console: bool,
    /// Print the facts of the report as JSON; progress goes to standard error
    #[arg(long)]
    pub json: bool,
}

pub struct Show {
    report: PathBuf,
    console: bool,
    json: bool,
    progress: Progress,
    log: RefCell<Log>,
    watch: Option<Watch>,
    live: Option<Live>,
    tasks: JoinSet<()>,
    printed: Printed,
}

/// The lines of progress wait in memory until the run has a folder.
enum Log {
    Early(String),
    Open(File),
}

/// What the lines of progress have covered so far.
#[derive(Default)]
struct Printed {
    /// For each fault and each mode that has begun: whether its end is printed too.
    faults: Vec<bool>,
    modes: Vec<bool>,
    violations: Vec<String>,
    status_at: Micros,
}

impl Show {
    /// Refuses a file that cannot take the report, because the run may take hours.
    pub fn new(args: &ShowArgs) -> Result<Self, Failure> {
        check_report_file(&args.report).map_err(|why| {
            let file = args.report.display();
            Failure::usage(format!(
                "cannot write the report to {file}: {why}; name another file with --report"
            ))
        })?;
        Ok(Self {
            report: args.report.clone(),
            console: args.console,
            json: args.json,
            progress: Progress::new(args.json),
            log: RefCell::new(Log::Early(String::new())),
            watch: None,
            live: None,
            tasks: JoinSet::new(),
            printed: Printed::default(),
        })
    }

    pub fn note(&self, text: &str) {
        self.line(Mark::Plain, text);
    }

    /// Starts to watch the linked nodes. With `--console`, returns when a browser shows the run.
    pub async fn ready(&mut self, view: &View, meter: Meter, about: About) -> Result<(), Failure> {
        let since_start = Duration::from_micros(view.clock.now());
        self.progress.set_time(since_start);
        if let Some(folder) = view.nodes.first().and_then(|node| node.folder.parent()) {
            self.open_log(&folder.join(LOG_FILE))?;
        }
        let watch = Watch::start(view.clone(), meter, about, origin(since_start), &mut self.tasks);
        self.watch = Some(watch.clone());
        if !self.console {
            return Ok(());
        }
        let (live, link) = Live::serve(watch, &mut self.tasks).await?;
        // Not for the log, because the link leads into the consoles of the nodes.
        self.progress.done(&format!("the run, live: {link}"));
        let what = if console::open(&link) {
            "waiting for the browser"
        } else {
            "open the link in a browser"
        };
        let seen = async || Ok(live.has_viewer().then_some(()));
        self.progress.until(what, BROWSER_WITHIN, seen).await?;
        self.live = Some(live);
        Ok(())
    }

    /// Prints what is new, and the present figures.
    pub fn tick(&mut self, view: &View) {
        let Some(watch) = self.watch.clone() else { return };
        // The judge locks the time line too, so the copy has a statement of its own.
        let timeline = view.timeline.lock().clone();
        let verdict = watch.so_far();
        for (mark, text) in self.printed.news(&watch, &timeline, &verdict) {
            self.line(mark, &text);
        }
        let now = view.clock.now();
        let status = status(&watch, &timeline, &verdict);
        if now >= self.printed.status_at + STATUS_EVERY {
            self.printed.status_at = now;
            if self.progress.moves() {
                self.record(Mark::Plain, &status);
            } else {
                self.line(Mark::Plain, &status);
            }
        }
        self.progress.status(&status);
        if let Some(live) = &self.live {
            live.set_status(status);
        }
    }

    /// Writes the report and prints the result. `verdict` is an error if the run has ended early.
    pub fn finish(&mut self, view: &View, verdict: Result<&Verdict, &str>) -> Result<(), Failure> {
        self.tick(view);
        self.progress.wipe();
        let Some(watch) = &self.watch else { return Ok(()) };
        let report = match verdict {
            Ok(verdict) => watch.report(Judgement::Done(verdict)),
            Err(why) => watch.report(Judgement::Stopped(why, &watch.so_far())),
        };
        let word = report.verdict.word();
        let file = self.report.display();
        self.record(Mark::Plain, &format!("{word}: {}", report.summary));
        if let Some(live) = &self.live {
            live.end(&report);
        }
        let written = std::fs::write(&self.report, report.page());
        if self.json {
            let text = serde_json::to_string_pretty(&report)
                .map_err(|why| Failure::new(format!("cannot write the result: {why}")))?;
            output::print(&format!("{text}\n"))?;
        } else {
            let paint = Paint::for_stdout();
            let word = if report.ok { paint.good(word) } else { paint.bad(word) };
            output::print(&format!("\n{}\n{word}: {}\n", report.text(), report.summary))?;
        }
        written
            .map_err(|why| Failure::config(format!("cannot write the report to {file}: {why}")))?;
        self.progress.plain(&format!("The report is in {file}"));
        Ok(())
    }

    fn line(&self, mark: Mark, text: &str) {
        let text = shown(text);
        self.progress.marked(mark, &text);
        self.record(mark, &text);
    }

    /// A full disk must not end the run.
    fn record(&self, mark: Mark, text: &str) {
        let line = format!("{}  {} {text}\n", self.progress.time(), mark.sign());
        match &mut *self.log.borrow_mut() {
            Log::Early(lines) => lines.push_str(&line),
            Log::Open(file) => _ = file.write_all(line.as_bytes()),
        }
    }

    fn open_log(&mut self, path: &Path) -> Result<(), Failure> {
        let failed = |why| Failure::new(format!("cannot write {}: {why}", path.display()));
        let mut file = File::create(path).map_err(failed)?;
        if let Log::Early(lines) = self.log.get_mut() {
            file.write_all(lines.as_bytes()).map_err(failed)?;
        }
        *self.log.get_mut() = Log::Open(file);
        Ok(())
    }
}

impl Printed {
    fn news(
        &mut self,
        watch: &Watch,
        timeline: &Timeline,
        verdict: &Verdict,
    ) -> Vec<(Mark, String)> {
        let mut news = Vec::new();
        for (number, episode) in timeline.episodes.iter().enumerate() {
            let (begins, ends) = advance(&mut self.faults, number, episode.ended.is_some());
            if begins {
                news.push((Mark::Fault, episode.text.clone()));
            }
            if ends {
                let colon = if episode.effect.is_empty() { "" } else { ": " };
                news.push((
                    Mark::Done,
                    format!("healed {}{colon}{}", episode.text, episode.effect),
                ));
            }
        }
        let scenario = &watch.view().scenario;
        if scenario.nodes.len() <= NODES_WITH_MODE_LINES_MAX {
            for (number, span) in watch.modes().iter().enumerate() {
                let (begins, ends) = advance(&mut self.modes, number, span.ended.is_some());
                for (_, verb) in [(begins, "enters"), (ends, "leaves")].iter().filter(|it| it.0) {
                    let node = scenario.name(span.node);
                    news.push((Mark::Plain, format!("{node} {verb} the mode {}", span.mode)));
                }
            }
        }
        // The summary of a violation changes while it grows, so each check gets one line.
        for violation in &verdict.violations {
            let check = violation.check.name();
            if !self.violations.iter().any(|it| it == check) {
                self.violations.push(check.to_owned());
                news.push((Mark::Violation, format!("{check}: {}", violation.summary)));
            }
        }
        news
    }
}

/// Whether the start and the end of entry `number` are new.
fn advance(printed: &mut Vec<bool>, number: usize, has_ended: bool) -> (bool, bool) {
    let begins = number == printed.len();
    if begins {
        printed.push(false);
    }
    let was_printed = std::mem::replace(&mut printed[number], has_ended);
    (begins, has_ended && !was_printed)
}

fn status(watch: &Watch, timeline: &Timeline, verdict: &Verdict) -> String {
    let view = watch.view();
    let recent = watch.recent();
    let done_s = seconds(view.clock.now().saturating_sub(timeline.began + timeline.late));
    let phase = match (timeline.began, timeline.healed) {
        (0, _) => "the clients connect".to_owned(),
        (_, None) => {
            format!("{:.0} s left", (view.scenario.length.as_secs_f64() - done_s).max(0.0))
        }
        (_, Some(_)) => "catching up".to_owned(),
    };
    let mut parts = vec![
        phase,
        format!("{:.0} acks/s", recent.acknowledged_per_s),
        format!("p95 {}", recent.p95_ms.map_or_else(|| "–".to_owned(), duration)),
        format!("{} owed", count(verdict.owed)),
        match verdict.violations.len() {
            0 => "no violation".to_owned(),
            found => format!("violations: {found}"),
        },
    ];
    let in_force = timeline.episodes.iter().filter(|it| it.ended.is_none());
    parts.extend(in_force.map(|it| it.text.clone()));
    shown(&parts.join(" · "))
}

fn origin(since_start: Duration) -> Origin {
    let words =
        std::env::args_os().skip(1).map(|word| format!(" {}", quoted(&word.to_string_lossy())));
    let now = Duration::from_micros(outpost_system::clock::wall_us());
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let build = if cfg!(debug_assertions) { " (debug build)" } else { "" };
    let system = std::env::consts::OS;
    let processor = std::env::consts::ARCH;
    Origin {
        command: format!("outpost{}", words.collect::<String>()),
        version: format!("{}{build}", outpost_node::this_build::long_version()),
        machine: format!(
            "{system}, {processor}, {cores} core{}",
            if cores == 1 { "" } else { "s" }
        ),
        began_utc: outpost_history::utc(now.saturating_sub(since_start).as_millis() as u64),
    }
}

/// Leaves the file as it is. Only an earlier report is overwritten, so that a slip costs no script or configuration.
fn check_report_file(path: &Path) -> std::io::Result<()> {
    let found = match std::fs::metadata(path) {
        Err(why) if why.kind() == ErrorKind::NotFound => {
            File::create(path)?;
            return std::fs::remove_file(path);
        }
        found => found?,
    };
    if found.is_dir() {
        return Err(std::io::Error::other("it is a folder"));
    }
    // Opening a pipe would wait for its reader.
    if !found.is_file() {
        return Ok(());
    }
    let file = File::options().read(true).append(true).open(path)?;
    let mut start = Vec::new();
    file.take(DOCTYPE.len() as u64).read_to_end(&mut start)?;
    if start.is_empty() || start == DOCTYPE.as_bytes() {
        return Ok(());
    }
    Err(std::io::Error::other("the file exists, and is no report"))
}
