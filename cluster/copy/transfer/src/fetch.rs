//! Fetches this member's copy into its data directory, before the node opens its store.
//!
//! ```text
//!  seeds ── Locate ──▶ holder and address ── Fetch ──▶ frames ─▶ Staging ─▶ data directory
//! ```
//! The store is replaced only by a complete copy. After any failure, the data directory is as it was.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::{self, FuturesUnordered};
use outpost_backup::Staging;
use outpost_cluster::side::{Side, SideError, Visitor};
use outpost_copy::wire::{self, Answer, Found, Origin, Request};
use outpost_store::{FORMAT, Op, STORE_ID_KEY, Space, changes};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::info;

use crate::{blocking, receive};

/// Time in which a member with an empty disk has to reach its holder. Its devices wait so long if the seeds are silent.
pub const SEARCH_TIME_MAX: Duration = Duration::from_secs(10);

/// After the first answer, the other seeds get this time. The first one may be new itself.
const OTHER_SEEDS_WAIT: Duration = Duration::from_secs(1);

const RETRY_PAUSE: Duration = Duration::from_millis(300);

/// A holder that sends no frame for so long has failed.
const FRAME_WAIT: Duration = Duration::from_secs(30);

/// Fetches that may break off before the member gives up.
const TRANSFERS: u32 = 3;

/// Returns the further rows of `Space::Meta` for a copy from this holder.
pub type Marks<'a> = dyn Fn(&str, Origin) -> Vec<(&'static [u8], Vec<u8>)> + Sync + 'a;

pub struct Fetch<'a> {
    pub visitor: &'a Visitor,
    pub data_dir: &'a Path,
    pub marks: &'a Marks<'a>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    pub holder: String,
    pub rows: u64,
    pub messages: u64,
    /// The folder with the store that the copy has replaced.
    pub former: Option<PathBuf>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    #[error("no member knows of a copy")]
    NoCopy,
    #[error("the copy at {0} is over a minute older than the lost disk")]
    Stale(String),
    /// No seed has said whether there is a copy.
    #[error("no seed answers: {0}")]
    Unanswered(SideError),
    #[error(transparent)]
    Failed(#[from] SideError),
}

/// A holder, and the way to it.
struct Source {
    /// Unknown for a holder that was given by its address.
    holder: Option<String>,
    at: String,
    addr: SocketAddr,
    store: Option<u64>,
}

/// The answer of a seed.
struct Hint {
    seed: String,
    at: String,
    addr: SocketAddr,
    found: Found,
    evicted: Vec<String>,
}

impl Fetch<'_> {
    /// Fetches the copy that the cluster names as this member's current one.
    pub async fn current(&self) -> Result<Fetched, FetchError> {
        self.retry(None, None).await
    }

    /// Fetches a copy, also a stale or former one. `from` is the name of its holder, or a `host:port`.
    pub async fn from(&self, from: &str, store: Option<u64>) -> Result<Fetched, FetchError> {
        self.retry(Some(from), store).await
    }

    async fn retry(&self, from: Option<&str>, store: Option<u64>) -> Result<Fetched, FetchError> {
        let mut until = Instant::now() + SEARCH_TIME_MAX;
        let mut transfers = 0;
        let mut failure = FetchError::Unanswered(SideError::Broken("no answer in time".to_owned()));
        loop {
            failure = match timeout_at(until, self.begin(from, store)).await {
                Err(_) => return Err(failure),
                Ok(Err(failure)) => failure,
                Ok(Ok((side, origin))) => match self.transfer(side, origin).await {
                    Ok(fetched) => return Ok(fetched),
                    Err(why) => {
                        transfers += 1;
                        until = Instant::now() + SEARCH_TIME_MAX;
                        why.into()
                    }
                },
            };
            let may_pass = matches!(
                failure,
                FetchError::Unanswered(SideError::Broken(_))
                    | FetchError::Failed(SideError::Broken(_))
            );
            if !may_pass || transfers == TRANSFERS {
                return Err(failure);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn begin(
        &self,
        from: Option<&str>,
        store: Option<u64>,
    ) -> Result<(Side, Origin), FetchError> {
        let source = match from {
            Some(at) if at.contains(':') => self.source_at(None, at, None).await?,
            member => self.locate(member).await?,
        };
        let Source { holder, at, addr, .. } = &source;
        // The holder may be restarting.
        let side = self.visitor.open(at, *addr).await;
        let mut side =
            side.map_err(|why| SideError::Broken(format!("its holder is away: {why}")))?;
        if holder.as_ref().is_some_and(|holder| *holder != side.peer) {
            return Err(SideError::Broken(format!("{} answers at {addr}", side.peer)).into());
        }
        match ask(&mut side, &Request::Fetch { store: store.or(source.store) }).await? {
            Answer::Rows(origin) if origin.format > FORMAT => {
                let why = "the copy is from a newer release; install that release here";
                Err(SideError::Refused(why.to_owned()).into())
            }
            Answer::Rows(origin) => Ok((side, origin)),
            other => Err(refusal(other).into()),
        }
    }

    async fn locate(&self, member: Option<&str>) -> Result<Source, FetchError> {
        let answers = self.ask_seeds(&Request::Locate { member: member.map(Into::into) }).await;
        let (mut hints, mut failures) = (Vec::new(), Vec::new());
        for answer in answers {
            match answer {
                Ok(hint) => hints.push(hint),
                Err(failure) => failures.push(failure),
            }
        }
        // A seed that knows of a living owner overrules the others.
        if let Some(fenced) = failures.iter().find(|it| matches!(it, FetchError::Failed(_))) {
            return Err(fenced.clone());
        }
        let evicted: Vec<String> = hints.iter().flat_map(|it| it.evicted.clone()).collect();
        hints.retain(|hint| !evicted.contains(&hint.seed));
        // A seed that has not heard the owner's last word takes a stale copy for a current one.
        hints.sort_by_key(|hint| match &hint.found {
            Found::Stale { .. } => 0,
            Found::At { holder, address, .. } if *holder == hint.seed || address.is_some() => 1,
            Found::At { .. } => 2,
            Found::Nothing => 3,
        });
        let Some(Hint { seed, at, addr, found, .. }) = hints.into_iter().next() else {
            let is_silent =
                |it: &FetchError| matches!(it, FetchError::Unanswered(SideError::Broken(_)));
            let none =
                FetchError::Unanswered(SideError::Refused("cluster.seeds is empty".to_owned()));
            return Err(failures.into_iter().max_by_key(is_silent).unwrap_or(none));
        };
        match found {
            Found::Nothing => Err(FetchError::NoCopy),
            Found::Stale { holder } => Err(FetchError::Stale(holder)),
            Found::At { holder, .. } if evicted.contains(&holder) => {
                Err(SideError::Refused(format!("{holder} is evicted")).into())
            }
            Found::At { holder, store, .. } if holder == seed => {
                Ok(Source { holder: Some(holder), at, addr, store })
            }
            Found::At { holder, address: Some(at), store } => {
                self.source_at(Some(holder), &at, store).await
            }
            Found::At { holder, .. } => {
                Err(SideError::Broken(format!("{seed} knows no address of {holder}")).into())
            }
        }
    }

    async fn source_at(
        &self,
        holder: Option<String>,
        at: &str,
        store: Option<u64>,
    ) -> Result<Source, FetchError> {
        let addr = self.visitor.addresses(at).await?.first().copied();
        let addr = addr.ok_or_else(|| SideError::Broken(format!("{at} has no address")))?;
        Ok(Source { holder, at: at.to_owned(), addr, store })
    }

    async fn ask_seeds(&self, request: &Request) -> Vec<Result<Hint, FetchError>> {
        let ask_seed = async |at: &String| match self.visitor.addresses(at).await {
            Ok(all) => {
                let asked = all.into_iter().map(|addr| self.ask_seed(at.clone(), addr, request));
                asked.collect::<FuturesUnordered<_>>().boxed()
            }
            Err(why) => stream::iter([Err(FetchError::Unanswered(why))]).boxed(),
        };
        let mut asked =
            stream::select_all(join_all(self.visitor.seeds().iter().map(ask_seed)).await);
        let mut answers = Vec::new();
        let mut until = Instant::now() + SEARCH_TIME_MAX;
        while let Ok(Some(answer)) = timeout_at(until, asked.next()).await {
            if !matches!(answer, Err(FetchError::Unanswered(_))) {
                until = until.min(Instant::now() + OTHER_SEEDS_WAIT);
            }
            answers.push(answer);
        }
        answers
    }

    async fn ask_seed(
        &self,
        at: String,
        addr: SocketAddr,
        request: &Request,
    ) -> Result<Hint, FetchError> {
        let mut side = self.visitor.open(&at, addr).await.map_err(FetchError::Unanswered)?;
        match ask(&mut side, request).await.map_err(FetchError::Unanswered)? {
            Answer::Located { found, evicted } => {
                Ok(Hint { seed: side.peer.clone(), at, addr, found, evicted })
            }
            other => Err(refusal(other).into()),
        }
    }

    async fn transfer(&self, mut side: Side, origin: Origin) -> Result<Fetched, SideError> {
        info!("fetching the copy of this member's store from {}", side.peer);
        let data_dir = self.data_dir.to_owned();
        let unwritten = |why| SideError::Refused(format!("{}: {why}", self.data_dir.display()));
        let mut staging = blocking(move || Staging::begin(&data_dir)).await.map_err(unwritten)?;
        let mut fetched = Fetched { holder: side.peer.clone(), rows: 0, messages: 0, former: None };
        let mut is_complete = false;
        while !is_complete {
            let batch;
            (is_complete, batch) = next_rows(&mut side).await?;
            let is_message = |op: &&Op| matches!(op, Op::Put(Space::Messages, ..));
            fetched.rows += batch.len() as u64;
            fetched.messages += batch.iter().filter(is_message).count() as u64;
            staging = blocking(move || stage(staging, &batch)).await.map_err(unwritten)?;
        }
        let mut marks = (self.marks)(&fetched.holder, origin);
        marks.push((STORE_ID_KEY, origin.disk.to_be_bytes().to_vec()));
        let put =
            |(key, value): (&'static [u8], Vec<u8>)| Op::Put(Space::Meta, key.into(), value.into());
        let marks: Vec<Op> = marks.into_iter().map(put).collect();
        let commit = move || stage(staging, &marks)?.finish()?.commit_store();
        fetched.former = blocking(commit).await.map_err(unwritten)?;
        Ok(fetched)
    }
}

async fn ask(side: &mut Side, request: &Request) -> Result<Answer, SideError> {
    side.outgoing.send(wire::write(request)).await?;
    receive(&mut side.incoming).await
}

fn refusal(answer: Answer) -> SideError {
    match answer {
        Answer::Later(why) => SideError::Broken(why),
        Answer::Refused(why) => SideError::Refused(why),
        _ => SideError::Refused("the answer does not fit the request".to_owned()),
    }
}

/// Returns whether these rows are the last ones.
async fn next_rows(side: &mut Side) -> Result<(bool, Vec<Op>), SideError> {
    let ended = || SideError::Broken("the holder has stopped sending".to_owned());
    let frame = timeout(FRAME_WAIT, side.incoming.receive()).await.map_err(|_| ended())??;
    let (is_complete, bytes) = wire::open(&frame.ok_or_else(ended)?).map_err(SideError::Refused)?;
    Ok((is_complete, changes::decode(&bytes).map_err(|why| SideError::Refused(why.to_string()))?))
}

fn stage(mut staging: Staging, rows: &[Op]) -> io::Result<Staging> {
    for op in rows {
        if let Op::Put(space, key, value) = op {
            staging.row(*space, key, value)?;
        }
    }
    Ok(staging)
}
