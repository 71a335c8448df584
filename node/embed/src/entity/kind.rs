//! The name, the topic and the place of an entity.

use std::marker::PhantomData;

use outpost_entities::{Pattern, Program};

use super::code::CodeOf;
use super::{Entity, Needs, Place};
use crate::Error;
use crate::actor::check_name;

/// A kind of entities: their name, their topic, and the nodes that run them. It is also their address for `tell` and `ask`.
///
/// ```
/// # use outpost::{BoxError, Entity, Kind, Needs, Place, Step};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)] struct Twin;
/// # impl Entity for Twin { type Message = (); type Reply = (); fn handle(&mut self, _: (), _: &mut Step) -> Result<(), BoxError> { Ok(()) } }
/// # type Billing = Twin; type Pump = Twin;
/// const TWIN: Kind<Twin> = Kind::keyed("twin", "dev/{key}/data");
/// const BILLING: Kind<Billing> = Kind::singleton("billing", "billing/orders").needs(Needs::Majority);
/// const PUMP: Kind<Pump> = Kind::singleton("pump", "pump/orders").place(Place::EachNode);
/// ```
pub struct Kind<E> {
    name: &'static str,
    topic: &'static str,
    is_keyed: bool,
    place: Place,
    needs: Needs,
    replies: Option<&'static str>,
    entity: PhantomData<fn() -> E>,
}

impl<E> Clone for Kind<E> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<E> Copy for Kind<E> {}

impl<E: Entity> Kind<E> {
    /// One entity for each value of the level `{key}` in the topic, placed in [`Place::Pool`].
    ///
    /// The name has 1 to 128 of `a-z A-Z 0-9 _ - .`, and identifies the state over versions of the program. The topic may have wildcards,
    /// but then `tell` and `ask` cannot choose a topic.
    pub const fn keyed(name: &'static str, topic: &'static str) -> Self {
        let (place, needs) = (Place::Pool, Needs::Half);
        Self { name, topic, is_keyed: true, place, needs, replies: None, entity: PhantomData }
    }

    /// One entity that starts by itself, placed in [`Place::Cluster`]. Its key is the empty text.
    pub const fn singleton(name: &'static str, topic: &'static str) -> Self {
        Self { is_keyed: false, place: Place::Cluster, ..Self::keyed(name, topic) }
    }

    /// The nodes that share the entities. Give all members the same place.
    #[must_use]
    pub const fn place(self, place: Place) -> Self {
        Self { place, ..self }
    }

    /// The share of the members with the program that a side of a cut needs to go on. The default is [`Needs::Half`].
    #[must_use]
    pub const fn needs(self, needs: Needs) -> Self {
        Self { needs, ..self }
    }

    /// A filter of further response topics, for requests of devices. Without it, an entity replies below `reply/`, and to `ask`.
    #[must_use]
    pub const fn replies(self, filter: &'static str) -> Self {
        Self { replies: Some(filter), ..self }
    }

    pub(crate) fn name(self) -> &'static str {
        self.name
    }

    pub(crate) fn topic_of(self, key: &str) -> Result<String, Error> {
        let pattern = Pattern::new(self.topic, self.is_keyed);
        let topic = pattern.and_then(|pattern| pattern.topic_of(key));
        topic.map_err(|why| Error::Refused(format!("cannot send to {:?}: {why}", self.name)))
    }

    pub(crate) fn program(self) -> Result<Program, Error> {
        let refused = |why| Error::Refused(format!("cannot add the kind {:?}: {why}", self.name));
        check_name(self.name).map_err(refused)?;
        if let Some(Err(why)) = self.replies.map(outpost_model::TopicFilter::new) {
            return Err(refused(format!("its filter of replies {why}")));
        }
        Ok(Program {
            name: self.name.to_owned(),
            pattern: Pattern::new(self.topic, self.is_keyed).map_err(refused)?,
            place: self.place,
            needs: self.needs,
            replies: self.replies.map(str::to_owned),
            code: Box::new(CodeOf::<E>(PhantomData)),
        })
    }
}
