//! The danger of making a private agent public.

use super::Change;
use crate::{
    api_types::{Danger, DangerReport},
    model::WiderAccess,
};

pub(super) fn widened(change: &Change<'_>) -> Option<DangerReport> {
    let ways = change.next.wider_access(change.current).into_iter();
    let (fields, effects): (Vec<_>, Vec<_>) = ways
        .map(|way| match way {
            WiderAccess::NoToken => ("expose.auth", "callers would need no token"),
            WiderAccess::NoSignature => ("expose.signature", "webhooks would need no signature"),
            WiderAccess::OpenPort => ("publish", "other machines could connect to a new port"),
            WiderAccess::Tcp => (
                "expose.protocol",
                "anyone could connect to it over TCP, without a token",
            ),
            WiderAccess::PublishedPort => ("container.publish", "other machines could connect to a new port"),
        })
        .map(|(field, effect)| (field.to_owned(), effect))
        .unzip();
    if fields.is_empty() {
        return None;
    }
    let name = &change.current.name;
    let detail = format!(
        "the change would widen access to agent {name}: {}",
        effects.join(", and ")
    );
    let advice = format!("keep the current value of `{}`", fields.join("` and `"));
    Some(DangerReport {
        fields,
        ..DangerReport::new(Danger::Public, detail, advice)
    })
}
