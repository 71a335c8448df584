//! One step of an [`Entity`]: from the stored state and the message to the new state.

use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};

use outpost_actors::cell::panic_text;
use outpost_entities::{Call, Code, Done, Failure};

use super::{Entity, Step};
use crate::actor::causes;
use crate::message::to_json;
use crate::{BoxError, FromMessage, Reject};

pub(super) struct CodeOf<E>(pub PhantomData<fn() -> E>);

impl<E: Entity> Code for CodeOf<E> {
    fn run(&self, state: Option<&[u8]>, call: Call<'_>) -> Result<Done, Failure> {
        let panicked =
            |panic: Box<_>| Failure::Failed(format!("panicked: {}", panic_text(&*panic)));
        catch_unwind(AssertUnwindSafe(|| run::<E>(state, call))).map_err(panicked)?
    }
}

/// A state is CBOR with the names of its fields, so a later program may add and remove some.
pub(super) fn read_state<E: Entity>(state: &[u8]) -> Result<E, Failure> {
    ciborium::from_reader(state).map_err(|why| {
        let why = match why {
            ciborium::de::Error::Semantic(_, text) => text,
            other => other.to_string(),
        };
        Failure::Unreadable(format!("the stored state is no {}: {why}", std::any::type_name::<E>()))
    })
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
    let mut written = Vec::with_capacity(state.map_or(64, |state| state.len() + 16));
    ciborium::into_writer(&entity, &mut written)
        .map_err(|why| Failure::Failed(format!("cannot write the state: {why}")))?;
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
