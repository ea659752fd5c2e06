//! What there is to know of each part of the state, for whatever goes over all of them: snapshots, and what a command
//! has touched.

use std::io;

use super::sections::{Section, SnapshotError, Writer};
use crate::{State, model::ObjectKind};

/// A decoded section, which sets its field of a state.
pub(crate) type Decoded = Box<dyn FnOnce(&mut State) + Send>;

/// A field of the state.
pub(crate) struct Part {
    /// Its section in snapshots.
    pub section: &'static str,
    /// Who waits for changes of such objects is woken when it changes.
    pub kinds: &'static [ObjectKind],
    pub write: fn(&State, &mut Writer<'_>) -> io::Result<()>,
    pub read: fn(&Section) -> Result<Decoded, SnapshotError>,
    pub differs: fn(&State, &State) -> bool,
}

/// A [`Part`]: the field, whether it is a `table` or another `value`, its section, and its kind of objects if it has
/// one.
macro_rules! part {
    ($field:ident, $form:ident $section:literal $(, $kind:ident)?) => {
        $crate::store::part::Part {
            section: $section,
            kinds: &[$($crate::model::ObjectKind::$kind)?],
            write: |state, out| out.part($section, 1, &state.$field),
            read: |section| {
                let value = section.$form(1)?;
                Ok(Box::new(move |state: &mut $crate::State| state.$field = value))
            },
            differs: |one, other| one.$field != other.$field,
        }
    };
}
pub(crate) use part;
