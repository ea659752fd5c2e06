//! The data model of the hub, Quorate's message broker.
//!
//! A sender sends an [`OutgoingMessage`] to an **address**. The hub accepts the message, numbers it, and adds an entry for it (a
//! **letter**) to each **mailbox** that the address resolves to. An agent has one mailbox shared by its replicas, and one for
//! each replica. An **inbox** is the mailbox of an operator's program. A receiver **takes** messages and then **settles** them,
//! with an ack or a nack. A message that cannot be delivered becomes a **dead letter**. Messages with the same [`OrderingKey`]
//! (a **series**) are delivered in order.

mod address;
mod call;
mod jetstream;
mod keys;
mod mailbox;
mod message;
mod output;
mod policy;
pub mod request;
mod retry;
mod rules;
mod shapes;
mod topic;

pub use self::{
    address::*, call::*, jetstream::*, keys::*, mailbox::*, message::*, output::*, policy::*, retry::*,
    rules::*, shapes::*, topic::*,
};

/// Gives a type the form of its text in data, and checks that text when it is read.
macro_rules! as_text {
    ($type:ty) => {
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let text = smol_str::SmolStr::deserialize(from)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}
use as_text;

/// The beginning of a text that was refused. A hostile one must not fill an answer.
fn shortened(text: &str) -> String {
    super::text::sanitize(text, 80)
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
