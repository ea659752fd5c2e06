//! Where a message is sent.

use std::{fmt, str::FromStr};

use super::{InvalidKey, Key, Topic, TopicError, as_text, shortened};
use crate::{MAX_REPLICAS, Name, NameError, encoding::schema::text_schema};

/// Where a message is sent. Names are looked up when it is accepted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    /// `x` or `agent:x`: one of the agent's replicas takes it.
    Agent(Name),
    /// `x/2`: this replica takes it.
    Replica(Name, u32),
    /// `inbox:x`: an operator's program takes it.
    Inbox(Name),
    /// `container:x`: each replica in the container gets it.
    Container(Name),
    /// `topic:market.eur`: each agent and each inbox that subscribes to it gets it.
    Topic(Topic),
    /// `all`: each replica of each agent gets it.
    All,
    /// `reply:17`: it answers the request with this number.
    Reply(u64),
    /// `x@alice`: one key of a keyed agent.
    Key(Name, Key),
}

/// Why a text is no address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// It is of no known form.
    #[error(
        "`{0}` is not an address: use AGENT, AGENT/2, AGENT@KEY, topic:TOPIC, container:NAME, inbox:NAME or all"
    )]
    Form(String),
    /// Its name is none.
    #[error(transparent)]
    Name(#[from] NameError),
    /// Its topic is none.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// The key is empty or too long.
    #[error(transparent)]
    Key(#[from] InvalidKey),
}

impl Address {
    /// The name of the agent, inbox or container in it.
    pub fn name(&self) -> Option<&Name> {
        match self {
            Self::Agent(name)
            | Self::Replica(name, _)
            | Self::Key(name, _)
            | Self::Inbox(name)
            | Self::Container(name) => Some(name),
            Self::Topic(_) | Self::All | Self::Reply(_) => None,
        }
    }

    /// The name of the agent, inbox or topic in it, whose prefix decides the namespace.
    pub fn owner(&self) -> Option<&str> {
        match self {
            Self::Agent(name) | Self::Replica(name, _) | Self::Key(name, _) | Self::Inbox(name) => {
                Some(name.as_str())
            }
            Self::Topic(topic) => Some(topic.as_str()),
            Self::Container(_) | Self::All | Self::Reply(_) => None,
        }
    }

    /// The key, if this is the address of one.
    pub fn key(&self) -> Option<&Key> {
        match self {
            Self::Key(_, key) => Some(key),
            _ => None,
        }
    }

    /// Whether it stands for any number of mailboxes.
    pub fn fans_out(&self) -> bool {
        matches!(self, Self::Container(_) | Self::Topic(_) | Self::All)
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let malformed = || AddressError::Form(shortened(text));
        let number = |digits: &str| {
            let plain = digits.bytes().all(|byte| byte.is_ascii_digit());
            digits.parse::<u64>().ok().filter(|_| plain).ok_or_else(malformed)
        };
        if let Some((agent, key)) = text.split_once('@') {
            let agent = agent.strip_prefix("agent:").unwrap_or(agent);
            return Ok(Self::Key(agent.parse().map_err(|_| malformed())?, key.parse()?));
        }
        if text.contains(['*', '>']) {
            return Err(TopicError::Wildcard(shortened(text)).into());
        }
        Ok(match text.split_once(':').unwrap_or(("agent", text)) {
            _ if text == "all" => Self::All,
            ("agent", rest) => match rest.split_once('/') {
                None => Self::Agent(rest.parse()?),
                Some((name, ordinal)) => {
                    let ordinal = u32::try_from(number(ordinal)?).ok();
                    let ordinal = ordinal.filter(|ordinal| (1..=MAX_REPLICAS).contains(ordinal));
                    Self::Replica(name.parse()?, ordinal.ok_or_else(malformed)?)
                }
            },
            ("inbox", name) => Self::Inbox(name.parse()?),
            ("container", name) => Self::Container(name.parse()?),
            ("topic", topic) => Self::Topic(topic.parse()?),
            ("reply", request) => Self::Reply(number(request)?),
            _ => return Err(malformed()),
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Agent(name) if name.as_str() == "all" => f.write_str("agent:all"),
            Self::Agent(name) => f.write_str(name),
            Self::Replica(name, ordinal) => write!(f, "{name}/{ordinal}"),
            Self::Key(name, key) => write!(f, "{name}@{key}"),
            Self::Inbox(name) => write!(f, "inbox:{name}"),
            Self::Container(name) => write!(f, "container:{name}"),
            Self::Topic(topic) => write!(f, "topic:{topic}"),
            Self::All => f.write_str("all"),
            Self::Reply(request) => write!(f, "reply:{request}"),
        }
    }
}

as_text!(Address);

text_schema!(
    Address,
    "A message's destination: an agent (`x`), a replica (`x/2`), a key (`x@alice`), `topic:market.eur`, `container:NAME`, `inbox:NAME` or `all`. \
     Use `reply:NUMBER` to reply to a request.",
    r"^((agent:)?[a-z0-9]([a-z0-9._-]{0,61}[a-z0-9])?(/([1-9][0-9]{0,2}|1000)|@[\s\S]{1,256})?|(inbox|container):[a-z0-9]([a-z0-9._-]{0,61}[a-z0-9])?|topic:([A-Za-z0-9_-]+\.){0,7}[A-Za-z0-9_-]+|reply:[0-9]{1,18})$",
    326
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_what_its_text_says() {
        for text in [
            "x",
            "x/2",
            "agent:all",
            "all",
            "inbox:x",
            "container:x",
            "topic:a.B",
            "reply:7",
            "x@alice",
            "all@a/b @c:*> ü\n",
        ] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), text);
        }
        assert_eq!("agent:x".parse::<Address>(), "x".parse());
        for bad in [
            "",
            "x/0",
            "x/+1",
            "x/1001",
            "x/",
            "X",
            "queue:x",
            "topic:",
            "reply:x",
            "inbox:x/1",
            "x@",
            "@alice",
            "x/1@alice",
            "inbox:x@alice",
            &format!("x@{}", "ü".repeat(129)),
        ] {
            assert!(bad.parse::<Address>().is_err(), "{bad:?}");
        }
        for wild in ["topic:a.*", "web-*", ">"] {
            let error = wild.parse::<Address>().unwrap_err().to_string();
            assert!(error.contains("only subscriptions"), "{error}");
        }
    }
}
