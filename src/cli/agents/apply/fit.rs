//! Fits the objects of `apply` and `diff` into the quotas of their namespaces.

use super::{
    Config, Object, Replacement,
    quota::{Change, Quotas},
};
use crate::{CliError, agents::find, client::Client};

/// The authentication tag that sealing adds to a secret.
const TAG_BYTES: usize = 16;

/// An object, with its present version if it exists.
pub(super) type Found = (Object, Option<Replacement>);

/// Fails if the objects do not fit together. Otherwise returns them in an order in which each fits.
pub(super) async fn within_quotas(client: &Client, all: Vec<Found>) -> Result<Vec<Found>, CliError> {
    let names = Vec::from_iter(all.iter().map(|(object, _)| object.called().1));
    let (quotas, mut changes) = (Quotas::read(client, &names).await?, Vec::new());
    for (object, found) in &all {
        changes.push(change_of(client, &quotas, object, found.as_ref()).await?);
    }
    let order = quotas.order(&changes)?;
    let mut all = Vec::from_iter(all.into_iter().map(Some));
    Ok(order.into_iter().filter_map(|at| all[at].take()).collect())
}

async fn change_of(
    client: &Client,
    quotas: &Quotas,
    object: &Object,
    found: Option<&Replacement>,
) -> Result<Change, CliError> {
    // A stored secret or a binary config has an unknown size, and is taken to keep it. They are written before any agent.
    match object {
        Object::Agent { spec, origin, .. } => {
            let current = match found.is_some() && quotas.limits(&spec.name) {
                true => find(client, &spec.name).await?,
                false => None,
            };
            quotas.agent(current.as_ref(), spec, *origin)
        }
        Object::Secret(name, value) => {
            let new = (name.len() + value.len() + TAG_BYTES) as u64;
            Ok(quotas.value(name, if found.is_some() { new } else { 0 }, new))
        }
        Object::Config(Config {
            name,
            value,
            content_type,
        }) => {
            let size =
                |value: &str, content_type: &str| (name.len() + value.len() + content_type.len()) as u64;
            let new = size(value, content_type);
            let old = found.map_or(0, |Replacement { current, .. }| {
                let stored = current["value"].as_str().zip(current["content_type"].as_str());
                stored.map_or(new, |(value, content_type)| size(value, content_type))
            });
            Ok(quotas.value(name, old, new))
        }
    }
}
