//! One step of an [`Entity`]: from the stored state and the message to the new state.

use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};

use outpost_actors::cell::panic_text;
use outpost_entities::{Call, Code, Done, Failure};

use super::{Entity, Step};
use crate::actor::causes;
use crate::message::to_json;
use crate::{BoxError, FromMessage, Reject};

/// Levels of maps and lists in the state of an entity. A step that leaves a deeper state fails (`outpost_entities_failed_total`).
const STATE_DEPTH_MAX: usize = 100;

pub(super) struct CodeOf<E>(pub PhantomData<fn() -> E>);

impl<E: Entity> Code for CodeOf<E> {
    fn run(&self, state: Option<&[u8]>, call: Call<'_>) -> Result<Done, Failure> {
        let panicked =
            |panic: Box<_>| Failure::Failed(format!("panicked: {}", panic_text(&*panic)));
        catch_unwind(AssertUnwindSafe(|| run::<E>(state, call))).map_err(panicked)?
    }
}

/// A state is `MessagePack` with the names of its fields, so a later program may add and remove some. Values such as addresses
/// have their readable form, because an untagged enum reads no other.
pub(super) fn read_state<E: Entity>(state: &[u8]) -> Result<E, Failure> {
    decode(state).map_err(|why| {
        Failure::Unreadable(format!("the stored state is no {}: {why}", std::any::type_name::<E>()))
    })
}

fn decode<E: Entity>(state: &[u8]) -> Result<E, rmp_serde::decode::Error> {
    let mut reader = rmp_serde::Deserializer::from_read_ref(state).with_human_readable();
    reader.set_max_depth(STATE_DEPTH_MAX + 1);
    E::deserialize(&mut reader)
}

/// A state that the program cannot read back would park its key for ever.
fn write_state<E: Entity>(entity: &E, room: usize) -> Result<Vec<u8>, Failure> {
    let mut written = Vec::with_capacity(room);
    let mut writer =
        rmp_serde::Serializer::new(&mut written).with_struct_map().with_human_readable();
    let failed = |why: String| Failure::Failed(format!("cannot write the state: {why}"));
    entity.serialize(&mut writer).map_err(|why| failed(why.to_string()))?;
    decode::<E>(&written).map_err(|why| failed(format!("it would be unreadable: {why}")))?;
    Ok(written)
}

fn run<E: Entity>(state: Option<&[u8]>, call: Call<'_>) -> Result<Done, Failure> {
    let mut step = Step::new(call);
    let message = step.message().map(E::Message::from_message).transpose();
    let message = message.map_err(|why| Failure::WrongType(why.to_string()))?;
    let mut entity = state.map_or_else(|| Ok(E::default()), read_state::<E>)?;
    if state.is_none() {
        entity.start(&mut step);
    }
    let mut reply = None;
    if let Some(message) = message {
        let value = entity.handle(message, &mut step).map_err(failure)?;
        let is_request = call.letter.is_some_and(|letter| letter.response_topic.is_some());
        reply =
            is_request.then(|| to_json(&value)).transpose().map_err(|why| failure(why.into()))?;
    } else if let Some(name) = call.reminder {
        entity.remind(name, &mut step).map_err(failure)?;
    }
    let written = write_state(&entity, state.map_or(64, |state| state.len() + 16))?;
    Ok(Done { state: written, reply, effects: step.effects })
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn failure(why: BoxError) -> Failure {
    if why.is::<Reject>() {
        Failure::Rejected(why.to_string())
    } else {
        Failure::Failed(causes(&why))
    }
}
