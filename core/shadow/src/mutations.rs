//! Mutations: deliberate bugs that the random schedules must find. They exist only in this crate's tests.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutation {
    PartitionedUsesOwnersNumbers,
    TakeoverUsesOwnersNumbers,
    /// A merge takes the higher of two numbers in every case.
    MergeTakesHigherNumber,
    /// Writes of an old epoch are not replayed.
    LateWritesLost,
    /// A later write above a path does not stop an earlier one below it.
    AncestorIgnored,
    /// At one path the write that arrives last wins.
    ArrivalDecides,
    TombstonesGoAtOnce,
    /// A delete on another node has no effect.
    DeleteMarkLost,
    /// `reported` is stamped without the home's term.
    TermLeftOut,
    /// A conditional update is accepted on any version.
    VersionNotCompared,
    /// A merge publishes nothing.
    MergeIsSilent,
    /// A merge publishes `accepted` again.
    AcceptedTwice,
    /// A merge publishes the documents but no delta.
    MergedDeltaLeftOut,
    AgesFollowWallClock,
    StampsFollowWallClock,
    /// The last known time is lost with a restart.
    FloorLost,
    /// Not a bug but a hostile peer's ability: all its frames have valid checksums, and nothing is compressed.
    ChecksumsIgnored,
    /// A shadow leaves memory before its row is durable.
    ForgetsUnsynced,
    /// Answers and messages leave before their rows are durable.
    SendsBeforeSync,
}

#[cfg(not(test))]
#[inline]
pub const fn is_active(_: Mutation) -> bool {
    false
}

#[cfg(test)]
thread_local! {
    static ACTIVE: std::cell::Cell<Option<Mutation>> = const { std::cell::Cell::new(None) };
}

#[cfg(test)]
pub fn is_active(bug: Mutation) -> bool {
    ACTIVE.get() == Some(bug)
}

#[cfg(test)]
pub fn activate(bug: Option<Mutation>) {
    ACTIVE.set(bug);
}
