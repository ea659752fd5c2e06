//! Lets a program in a namespace use the names of its project file.
//!
//! A deploy into a namespace adds the prefix to the names in the spec, and records the prefix in the spec's environment. The
//! runner adds the same prefix to the names in the program's calls, unless the spec permits a name as it is. So a call that
//! worked with a full name keeps its meaning. The managers see only full names, and enforce the policy as before.
//!
//! Responses keep their full names, because existing programs compare them. The short forms are additional fields.

use std::{str::FromStr, sync::Arc};

use serde::Serialize;
use serde_json::json;
use tokio::sync::watch;

use crate::{
    agents::placement::DesiredPlacement,
    http::{IntoResponse, Json, Problem, Request, Response, messages::HubVerb, path::name_in},
    model::INPUT_PREFIX,
    model::{
        AgentId, AgentSpec, InputKey, Name, NamespaceName,
        hub::{
            Address, CLUSTER_TOKEN, Delivery, HubCall, HubResponse, MAX_SUBSCRIPTIONS, MessageView,
            TopicPattern,
        },
    },
    streams::proxy,
};

/// Translates between the short and the full names of one agent. Outside a namespace, it changes nothing.
pub(crate) struct Names {
    spec: Arc<AgentSpec>,
    namespace: Option<NamespaceName>,
}

/// A received message, with the short forms of its addresses if they have one.
#[derive(Serialize)]
pub(super) struct LocalMessage {
    #[serde(flatten)]
    message: MessageView,
    #[serde(skip_serializing_if = "Option::is_none")]
    short_to: Option<Address>,
    #[serde(skip_serializing_if = "Option::is_none")]
    short_from: Option<Address>,
}

/// `ReceivedMessages`, with short names.
#[derive(Serialize)]
struct LocalMessages {
    messages: Vec<LocalMessage>,
    cursor: u64,
    unknown: Vec<u64>,
}

impl Names {
    /// The names under the current spec. `allow` can change while the process runs, so do not keep the result.
    pub(crate) fn of(orders: &watch::Receiver<DesiredPlacement>) -> Self {
        Self::new(orders.borrow().spec.clone())
    }

    fn new(spec: Arc<AgentSpec>) -> Self {
        let prefix = spec.env.get(INPUT_PREFIX);
        let namespace = prefix.and_then(|prefix| prefix.strip_suffix('-')?.parse().ok());
        Self { spec, namespace }
    }

    /// Adds the prefix, unless the name has it or would become too long.
    fn prefixed<T: FromStr>(&self, name: &str, separator: char) -> Option<T> {
        let namespace = self.namespace.as_ref().filter(|one| !one.owns(name))?;
        format!("{namespace}{separator}{name}").parse().ok()
    }

    fn prefixed_topic<T: FromStr>(&self, topic: &str) -> Option<T> {
        let is_of_cluster = topic.split('.').next() == Some(CLUSTER_TOKEN);
        self.prefixed(topic, '.').filter(|_| !is_of_cluster)
    }

    fn stripped<T: FromStr>(&self, name: &str, separator: char) -> Option<T> {
        let rest = name.strip_prefix(self.namespace.as_ref()?.as_str())?;
        rest.strip_prefix(separator)?.parse().ok()
    }

    /// The config or secret that the program means.
    pub(crate) fn input(&self, key: InputKey) -> InputKey {
        if self.spec.inputs().any(|(named, _)| named == key) {
            return key;
        }
        let full = match &key {
            InputKey::Config(name) => self.prefixed(name, '-').map(InputKey::Config),
            InputKey::Secret(name) => self.prefixed(name, '-').map(InputKey::Secret),
        };
        full.unwrap_or(key)
    }

    /// Puts the full name of the called agent into the path of a call through the proxy.
    ///
    /// # Errors
    /// `invalid_name`.
    pub(crate) fn resolve_callee(&self, request: &mut Request<()>) -> Result<(), Problem> {
        let given: Name = name_in(request.uri(), proxy::PATH)?;
        let full = self.prefixed::<Name>(&given, '-');
        let Some(full) = full.filter(|_| !self.spec.may_call(&given) && given.parse::<AgentId>().is_err())
        else {
            return Ok(());
        };
        let target = request.uri().path_and_query().map_or("", |all| all.as_str());
        let named = target.strip_prefix(proxy::PATH).unwrap_or_default();
        let rest = named.find(['/', '?']).map_or("", |end| &named[end..]);
        // This fails only if the target was within the prefix's length of the limit. The policy then rejects the short name.
        if let Ok(uri) = format!("{}{full}{rest}", proxy::PATH).parse() {
            *request.uri_mut() = uri;
        }
        Ok(())
    }

    /// The full form of an address, if it is a short one.
    fn full_address(&self, to: &Address) -> Option<Address> {
        if self.namespace.is_none() || self.spec.may_send(to) {
            return None;
        }
        match to {
            Address::Topic(topic) => self.prefixed_topic(topic.as_str()).map(Address::Topic),
            _ => renamed(to, |name| self.prefixed(name, '-')),
        }
    }

    /// The short form of an address, if the program can use that for the same address.
    fn short_address(&self, full: &Address) -> Option<Address> {
        let short = match full {
            Address::Topic(topic) => self.stripped(topic.as_str(), '.').map(Address::Topic),
            _ => renamed(full, |name| self.stripped(name, '-')),
        };
        short.filter(|short| self.full_address(short).as_ref() == Some(full) && !self.reads(short))
    }

    /// Whether the agent may get messages of a topic with exactly this name.
    fn reads(&self, address: &Address) -> bool {
        let Address::Topic(topic) = address else {
            return false;
        };
        let pattern = topic.as_str().parse::<TopicPattern>();
        pattern.is_ok_and(|pattern| self.spec.may_read(&pattern))
    }

    /// The full form of a pattern, if it is a short one.
    fn full_pattern(&self, pattern: &TopicPattern) -> Option<TopicPattern> {
        self.prefixed_topic(pattern.as_str())
            .filter(|_| !self.spec.may_read(pattern))
    }

    fn short_pattern(&self, full: &TopicPattern) -> TopicPattern {
        let short = self.stripped::<TopicPattern>(full.as_str(), '.');
        let short = short.filter(|short| self.full_pattern(short).as_ref() == Some(full));
        short.unwrap_or_else(|| full.clone())
    }

    /// Replaces the short names in a call.
    pub(super) fn resolve(&self, call: &mut HubCall) {
        let messages = match call {
            HubCall::Send(messages) => messages.as_mut_slice(),
            HubCall::Request(message, _) => std::slice::from_mut(&mut **message),
            HubCall::Commit(commit) => commit.send.as_mut_slice(),
            HubCall::Subscribe { add, remove } => return self.resolve_subscriptions(add, remove),
            HubCall::Receive(..) | HubCall::Settle(..) | HubCall::ReadState(_) | HubCall::Output(_) => return,
        };
        for message in messages {
            if let Some(full) = self.full_address(&message.to) {
                message.to = full;
            }
        }
    }

    fn resolve_subscriptions(&self, add: &mut [TopicPattern], remove: &mut Vec<TopicPattern>) {
        let mut given = Vec::new();
        for pattern in add.iter_mut().chain(remove.iter_mut()) {
            if let Some(full) = self.full_pattern(pattern) {
                given.push(std::mem::replace(pattern, full));
            }
        }
        // A subscription can outlive its entry in `allow.read`. Its full name then looks like a short one, so both are removed.
        if add.is_empty() {
            given.truncate(MAX_SUBSCRIPTIONS.saturating_sub(remove.len()));
            remove.append(&mut given);
        }
    }

    pub(super) fn message(&self, delivery: &Delivery) -> LocalMessage {
        let message = MessageView::from(delivery);
        let sender = self
            .namespace
            .as_ref()
            .and_then(|_| message.from.parse::<Address>().ok());
        LocalMessage {
            short_to: self.short_address(&message.to),
            short_from: sender.and_then(|sender| self.short_address(&sender)),
            message,
        }
    }

    /// As [`HubVerb::response`], with short names.
    pub(super) fn response(&self, verb: HubVerb, answer: HubResponse) -> Result<Response, Problem> {
        Ok(match answer {
            answer if self.namespace.is_none() => return verb.response(answer),
            HubResponse::Replied(Some(reply)) => Json(self.message(&reply)).into_response(),
            HubResponse::Fetched(fetched) if verb == HubVerb::Receive => Json(LocalMessages {
                messages: fetched.deliveries.iter().map(|one| self.message(one)).collect(),
                cursor: fetched.cursor.unwrap_or_default(),
                unknown: fetched.unknown,
            })
            .into_response(),
            HubResponse::Subscribed(topics) => {
                let short: Vec<_> = topics.iter().map(|one| self.short_pattern(one)).collect();
                Json(json!({"topics": topics, "short_topics": short})).into_response()
            }
            answer => return verb.response(answer),
        })
    }
}

/// The address of an agent or an inbox, with another name.
fn renamed(address: &Address, rename: impl FnOnce(&str) -> Option<Name>) -> Option<Address> {
    Some(match address {
        Address::Agent(name) => Address::Agent(rename(name)?),
        Address::Replica(name, ordinal) => Address::Replica(rename(name)?, *ordinal),
        Address::Key(name, key) => Address::Key(rename(name)?, key.clone()),
        Address::Inbox(name) => Address::Inbox(rename(name)?),
        Address::Topic(_) | Address::Container(_) | Address::All | Address::Reply(_) => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::hub::OutgoingMessage;

    fn names(prefix: &str) -> Names {
        let spec = json!({
            "name": "staging-web",
            "command": "true",
            "env": {INPUT_PREFIX: prefix},
            "secrets": [{"name": "staging-db"}, {"name": "key"}, {"name": "staging-key"}],
            "allow": {"send": ["billing", "topic:bills.>"], "call": ["billing"], "read": ["news.>"]},
        });
        Names::new(Arc::new(serde_json::from_value(spec).unwrap()))
    }

    fn sent(names: &Names, to: &str) -> String {
        let mut call = HubCall::Send(vec![OutgoingMessage::new("id", to.parse().unwrap(), "")]);
        names.resolve(&mut call);
        let HubCall::Send(messages) = call else {
            panic!("another call");
        };
        messages[0].to.to_string()
    }

    #[test]
    fn an_address_gets_the_prefix_unless_the_spec_permits_it_as_it_is() {
        let (inside, outside, long) = (names("staging-"), names(""), "x".repeat(60));
        for (short, full) in [
            ("worker", "staging-worker"),
            ("worker/2", "staging-worker/2"),
            ("chat@topic:x", "staging-chat@topic:x"),
            ("inbox:ops", "inbox:staging-ops"),
            ("topic:orders.new", "topic:staging.orders.new"),
        ] {
            assert_eq!([sent(&inside, short), sent(&inside, full)], [full, full]);
            assert_eq!(sent(&outside, short), short);
            let shortened = inside.short_address(&full.parse().unwrap());
            assert_eq!(shortened.unwrap().to_string(), short);
        }
        for kept in [
            "billing",
            "topic:bills.due",
            "topic:cluster.agent",
            "container:a",
            "all",
            "reply:7",
            long.as_str(),
        ] {
            assert_eq!(sent(&inside, kept), kept);
        }
    }

    #[test]
    fn a_name_has_no_short_form_that_means_something_else() {
        for full in [
            "staging-billing",
            "staging-staging-web",
            "topic:staging.news.today",
            "topic:staging.cluster.x",
            "staging2-web",
            "staging",
        ] {
            assert_eq!(names("staging-").short_address(&full.parse().unwrap()), None);
        }
    }

    #[test]
    fn an_input_with_the_exact_name_wins() {
        let secret = |name: &str| InputKey::Secret(name.parse().unwrap());
        for (given, meant) in [("db", "staging-db"), ("staging-db", "staging-db"), ("key", "key")] {
            assert_eq!(names("staging-").input(secret(given)), secret(meant));
        }
    }

    #[test]
    fn a_call_keeps_its_path_and_query() {
        for (given, meant) in [
            ("tools/mcp?a=/v1/agents/x", "staging-tools/mcp?a=/v1/agents/x"),
            ("%74ools?a=%2F", "staging-tools?a=%2F"),
            ("tools", "staging-tools"),
            ("billing/x", "billing/x"),
            (&AgentId(7).to_string(), &AgentId(7).to_string()),
        ] {
            let mut request = Request::new(());
            *request.uri_mut() = format!("/v1/agents/{given}").parse().unwrap();
            names("staging-").resolve_callee(&mut request).unwrap();
            assert_eq!(request.uri().to_string(), format!("/v1/agents/{meant}"));
        }
    }

    #[test]
    fn a_subscription_that_is_no_longer_allowed_can_be_removed() {
        let patterns =
            |all: &[&str]| -> Vec<TopicPattern> { all.iter().map(|one| one.parse().unwrap()).collect() };
        let (mut add, mut remove) = (patterns(&[">", "news.*"]), patterns(&["old.>"]));
        names("staging-").resolve_subscriptions(&mut add, &mut Vec::new());
        names("staging-").resolve_subscriptions(&mut [], &mut remove);
        assert_eq!(add, patterns(&["staging.>", "news.*"]));
        assert_eq!(remove, patterns(&["staging.old.>", "old.>"]));
    }
}
