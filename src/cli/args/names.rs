//! Which objects a verb is for: several names, and beginnings of names and ids.
//!
//! The beginning of an id is as good as the id. The beginning of a name counts only for a person at a terminal, who is told
//! what it was taken for, and is asked before a change. A script that removes `web` twice must not remove `web-2`.

use std::io::{self, IsTerminal};

use clap::Args;

use super::confirm::{ConfirmArgs, agreed, can_ask};
use crate::{
    CliError,
    client::{Client, ClientError, Page},
    output::all_pages,
};

/// How much of an id a script has to give: its letter, the dash and five characters. No name is like that by chance.
const LEAST_OF_ID: usize = 7;

/// The objects of a verb.
#[derive(Debug, Args)]
pub struct Names {
    /// Names or ids; on a terminal, a unique prefix is also accepted
    #[arg(id = "name", value_name = "NAME", required = true)]
    pub all: Vec<String>,
}

/// What has names or ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NamedKind {
    Agent,
    Config,
    Container,
    Engine,
    JoinToken,
    Pool,
    Secret,
    Token,
}

/// How to handle an argument that is only a prefix of an object's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PrefixPolicy {
    /// Print the full name and continue: the command changes nothing, or prompts for confirmation anyway.
    Tell,
    /// Ask the user to confirm the match.
    Ask,
}

impl From<ConfirmArgs> for PrefixPolicy {
    fn from(sure: ConfirmArgs) -> Self {
        if sure.yes { Self::Ask } else { Self::Tell }
    }
}

/// An object. Where it has only a name or only an id, that stands for both.
pub(crate) struct Known {
    pub name: String,
    id: String,
}

impl NamedKind {
    /// What it is called, and the letter and dash that its ids begin with.
    pub fn words(self) -> (&'static str, Option<&'static str>) {
        match self {
            Self::Agent => ("agent", Some("a-")),
            Self::Config => ("config", None),
            Self::Container => ("container", Some("c-")),
            Self::Engine => ("engine", Some("e-")),
            Self::JoinToken => ("join token", Some("j-")),
            Self::Pool => ("pool", Some("o-")),
            Self::Secret => ("secret", None),
            Self::Token => ("token", Some("t-")),
        }
    }

    /// All that there are.
    pub async fn all(self, client: &Client, first: Page) -> Result<Vec<Known>, ClientError> {
        macro_rules! known {
            ($list:ident, $name:ident, $id:ident) => {{
                let all = all_pages(first, async |page: &Page| client.$list(page).await).await?;
                let items = all.items.into_iter();
                items
                    .map(|item| Known {
                        name: item.$name.to_string(),
                        id: item.$id.to_string(),
                    })
                    .collect()
            }};
        }
        Ok(match self {
            Self::Agent => known!(agents, name, id),
            Self::Config => known!(configs, name, name),
            Self::Container => known!(containers, name, id),
            Self::Engine => known!(engines, name, id),
            Self::JoinToken => known!(join_tokens, id, id),
            Self::Pool => known!(pools, name, id),
            Self::Secret => known!(secrets, name, name),
            Self::Token => known!(tokens, name, id),
        })
    }

    /// Whether one is known to have this whole name or id. It spares the list, of kinds whose lists may be long.
    async fn has(self, client: &Client, name: &str) -> Result<bool, ClientError> {
        let found = match self {
            Self::Agent => client.agent(name).await.map(drop),
            Self::Config => client.get_config(name, &Page::default()).await.map(drop),
            Self::Container => client.container(name).await.map(drop),
            _ => return Ok(false),
        };
        match found {
            Err(error) if matches!(error.status(), Some(400 | 403 | 404)) => Ok(false),
            found => found.map(|()| true),
        }
    }

    /// The name that was meant. What begins none stays as it is, and the verb says that there is no such object.
    pub async fn whole(self, client: &Client, given: &str, begun: PrefixPolicy) -> Result<String, CliError> {
        let (kind, letter) = self.words();
        let person = can_ask() && io::stdout().is_terminal();
        let of_id = letter.is_some_and(|letter| given.starts_with(letter));
        let sure = of_id && given.len() >= LEAST_OF_ID;
        if given.is_empty() || !(person || sure) || self.has(client, given).await? {
            return Ok(given.to_owned());
        }
        let all = self.all(client, Page::default()).await?;
        if all.iter().any(|one| one.name == given || one.id == given) {
            return Ok(given.to_owned());
        }
        let begins =
            |one: &&Known| of_id && one.id.starts_with(given) || person && one.name.starts_with(given);
        match all.iter().filter(begins).collect::<Vec<_>>()[..] {
            [] => Ok(given.to_owned()),
            [one] if sure && one.id.starts_with(given) => Ok(one.id.clone()),
            [one] if begun == PrefixPolicy::Tell => {
                eprintln!("note: `{given}` matches {kind} {}", one.name);
                Ok(one.name.clone())
            }
            [one]
                if agreed(&format!(
                    "There is no {kind} `{given}`. Did you mean {}?",
                    one.name
                )) =>
            {
                Ok(one.name.clone())
            }
            [_] => Err(CliError::missing(format!("there is no {kind} `{given}`"))),
            ref several => {
                let some: Vec<_> = several.iter().take(5).map(|one| one.name.as_str()).collect();
                let what = format!(
                    "{} {kind}s start with `{given}`, such as {}",
                    several.len(),
                    some.join(", ")
                );
                Err(CliError::usage(what, "use a longer prefix or the full name"))
            }
        }
    }

    /// Does something to each object. One that fails does not keep the others from it, unless the managers are away or
    /// refuse the token.
    pub async fn each(
        self,
        client: &Client,
        names: &[String],
        begun: PrefixPolicy,
        act: impl AsyncFn(&str) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let mut failed: Option<CliError> = None;
        for given in names {
            let done = async { act(&self.whole(client, given, begun).await?).await };
            let Err(failure) = done.await else { continue };
            let ends = failure.is_of_all();
            failed = Some(failure.after(failed));
            if ends {
                break;
            }
        }
        failed.map_or(Ok(()), Err)
    }
}
