//! Names that others give: engines to their containers, runners to themselves.
//!
//! A name is only looked up, and may change. A record that goes by the name that its engine gives follows it. On one
//! engine a name belongs to one container at a time, so whoever is told to have it now gets it, and the record that
//! had it goes by another until its own news come. Against everybody else the first to come keeps a name: those of
//! another engine, and who joined under a name of his own.

use crate::{
    State,
    model::{Container, ContainerId, EngineId, Name, ObservedContainer},
};

/// How much of an engine's id tells two containers of one name apart.
pub(crate) const DIGITS: usize = 8;

impl State {
    /// Chooses the name of a container that an engine reported; `None` if no name is free, or a pool has reserved it.
    /// `known` is its record, if it has one.
    pub(crate) fn name_on_engine(
        &mut self,
        engine: EngineId,
        one: &ObservedContainer,
        known: Option<&Container>,
    ) -> Option<Name> {
        if let Some(own) = known.filter(|known| !goes_by_engines_name(known)) {
            return Some(own.name.clone());
        }
        if self.claims_pool_name(engine, &one.name) {
            return None;
        }
        let id = known.map_or(one.id, |known| known.id);
        let holder = self.index.container_names.get(&one.name);
        let holder = holder.and_then(|id| self.containers.get(id)).cloned();
        let Some(holder) = holder.filter(|holder| holder.id != id) else {
            return Some(one.name.clone());
        };
        // Two names there may be one here, made to fit our rule: who has told of his before takes it from nobody.
        let news = known.is_none_or(|known| known.engine_name.as_ref() != Some(&one.name));
        let place = holder.engine.as_ref().filter(|place| place.engine == engine);
        if let Some(place) = place.filter(|_| news && goes_by_engines_name(&holder)) {
            let aside = self.name_aside(holder.id, &one.name, &place.container, DIGITS)?;
            let renamed = Container {
                name: aside,
                ..(*holder).clone()
            };
            self.replace_container(&holder, renamed);
            return Some(one.name.clone());
        }
        self.name_aside(id, &one.name, &one.container, DIGITS)
    }

    /// A name like this one, which another has or may have: told apart by so many hexadecimal digits of what
    /// `theirs` is, an id or a key. Whoever has that one, too, must not hide the record: then its own id.
    pub(crate) fn name_aside(
        &self,
        id: ContainerId,
        name: &Name,
        theirs: &str,
        digits: usize,
    ) -> Option<Name> {
        let names = [distinct(name, theirs, digits), id.to_string().parse().ok()];
        let free = |name: &Name| {
            let holder = self.index.container_names.get(name);
            holder.is_none_or(|holder| *holder == id)
        };
        names.into_iter().flatten().find(free)
    }
}

/// Whether a record goes by another name than its runner asked for because `other` had that.
pub(crate) fn gave_way(known: &Container, other: &Container) -> bool {
    distinct(&other.name, &format!("{:x}", known.id.0), DIGITS).as_ref() == Some(&known.name)
}

/// Whether a record's name is its engine's, as it is or told apart from another's.
fn goes_by_engines_name(known: &Container) -> bool {
    let (Some(theirs), Some(place)) = (&known.engine_name, &known.engine) else {
        return false;
    };
    known.name == *theirs
        || distinct(theirs, &place.container, DIGITS).as_ref() == Some(&known.name)
        || known.id.to_string() == *known.name
}

/// `None` if there are no digits in `theirs`.
fn distinct(name: &Name, theirs: &str, digits: usize) -> Option<Name> {
    let tail = theirs.chars().filter(char::is_ascii_hexdigit).take(digits);
    let tail = tail.collect::<String>().to_ascii_lowercase();
    let head: String = name.chars().take(58_usize.saturating_sub(digits)).collect();
    format!("{head}-{tail}").parse().ok()
}
