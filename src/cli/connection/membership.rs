//! Keeps the endpoints of a saved context in step with the cluster's managers.

use std::{
    fs,
    path::Path,
    time::{Duration, SystemTime},
};

use tokio::time::timeout;

use super::contexts::{self, Contexts};
use crate::{client::Client, config::Address, model::Name};

/// The time between two checks. The modification time of the contexts' file records the last one.
const INTERVAL: Duration = Duration::from_secs(600);

/// The longest time by which a check delays the end of a command.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Updates the context `name`, if a check is due or `now` is set. A failure is ignored, and the next check repeats the attempt.
pub(crate) async fn follow(client: &Client, name: &Name, now: bool) {
    let Some(path) = contexts::path(&|name| std::env::var_os(name)) else {
        return;
    };
    let age = fs::metadata(&path)
        .and_then(|file| file.modified())
        .map(|time| time.elapsed());
    if now || !matches!(age, Ok(Ok(age)) if age < INTERVAL) {
        // A file that cannot be written would otherwise cost a request in every command.
        let touched = fs::File::options()
            .write(true)
            .open(&path)
            .and_then(|file| file.set_modified(SystemTime::now()));
        if touched.is_ok() {
            update(client, name, &path).await;
        }
    }
}

async fn update(client: &Client, name: &Name, path: &Path) -> Option<()> {
    let status = timeout(TIMEOUT, client.cluster_status()).await.ok()?.ok()?;
    // A manager without a leader may have been removed, or may lag behind.
    status.leader?;
    let mut contexts = Contexts::read(path).ok()?;
    let login = contexts
        .contexts
        .get_mut(name)
        .filter(|login| login.cluster == status.cluster_id)?;
    let members: Vec<_> = status
        .managers
        .iter()
        .map(|manager| manager.api.as_str())
        .collect();
    login.endpoints = changed(&login.endpoints, &members)?;
    contexts.write(path).ok()
}

/// The new endpoints, if they differ. Endpoints that are still members keep their order.
///
/// A context that names no member's own address leads through a load balancer or a tunnel, and is left alone. A loopback
/// address beside other members is how a machine reaches its own manager, and stays.
fn changed(endpoints: &[String], members: &[&str]) -> Option<Vec<String>> {
    let address = |endpoint: &str| {
        endpoint
            .trim_start_matches("https://")
            .trim_end_matches('/')
            .to_owned()
    };
    let is_member = |endpoint: &String| members.contains(&address(endpoint).as_str());
    if !endpoints.iter().any(is_member) {
        return None;
    }
    let is_loopback = |text: &str| text.parse::<Address>().is_ok_and(|address| address.is_loopback());
    let keeps_loopback = !members.iter().copied().any(is_loopback);
    let mut next = endpoints.to_vec();
    next.retain(|endpoint| is_member(endpoint) || keeps_loopback && is_loopback(&address(endpoint)));
    for member in members {
        if !next.iter().any(|endpoint| address(endpoint) == *member) {
            next.push(format!("https://{member}"));
        }
    }
    (next != endpoints).then_some(next)
}

#[cfg(test)]
mod tests {
    use super::changed;

    #[test]
    fn only_a_context_that_names_a_member_follows_the_membership() {
        let follow = |endpoints: &str| {
            let endpoints: Vec<_> = endpoints.split(' ').map(str::to_owned).collect();
            changed(&endpoints, &["a:1", "b:1"]).map(|next| next.join(" "))
        };
        assert_eq!(follow("https://gone:1 b:1").as_deref(), Some("b:1 https://a:1"));
        assert_eq!(follow("https://b:1/ https://a:1"), None);
        assert_eq!(follow("https://balancer:443"), None);
        assert_eq!(follow("http://a:1"), None);
        assert_eq!(follow("https://127.0.0.1:1"), None);
        assert_eq!(
            follow("127.0.0.1:1 a:1").as_deref(),
            Some("127.0.0.1:1 a:1 https://b:1")
        );
    }
}
