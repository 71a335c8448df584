//! Mutations: deliberate bugs that the random schedules must find. They exist only in this crate's tests.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutation {
    PartitionedUsesOwnersNumbers,
    TakeoverUsesOwnersNumbers,
    /// A merge takes the higher of two numbers in every case.
    MergeTakesHigherNumber,
    /// Writes of a lower epoch are not merged.
    LateWritesLost,
    /// A merge drops a value that the peer lacks, although the peer has never seen it.
    UnseenValuesGo,
    /// A merge takes a value that was removed here.
    SeenValuesReturn,
    /// A removal does not make a node send the whole section.
    RemovalsStayHere,
    /// A delta is merged although the receiver lacks what it leaves out.
    DeltaUnchecked,
    /// The puts of `desired` replace no operation.
    PutsReplaceNothing,
    /// All starts of a node are one writer.
    WriterIsTheNode,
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
