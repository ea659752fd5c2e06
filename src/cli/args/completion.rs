//! Completion in shells.
//!
//! The script that `clap` makes knows nouns, verbs and options. Those for bash, zsh and fish first ask this program for names,
//! and give it the line up to the cursor on standard input: others on the machine could read a token among its arguments.
//! Nothing on that line is run, and whatever goes wrong gives no names and no message.

use std::{io, thread, time::Duration};

use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand};
use clap_complete::Shell;
use tokio::{sync::oneshot, time::timeout};

use super::{names::NamedKind, prefix::NamespaceArgs};
use crate::{
    CliCommand, CliError, Connect, Global,
    client::{Client, Page},
    output::print,
    prefix::Prefix,
};

/// How long a key press waits for the cluster. One manager gets half of it, so that a silent one is passed over.
const PATIENCE: Duration = Duration::from_secs(2);

/// Stands for the word at the cursor while the line is parsed. It has to be a valid name.
const CURSOR: &str = "the-word-at-the-cursor";

/// How the function begins that bash and zsh call.
const FUNCTION: &str = "_quorate() {\n";

const BASH: &str = r#"    COMPREPLY=($(printf %s "${COMP_LINE:0:COMP_POINT}" | "$1" completion bash --names 2>/dev/null))
    [[ ${#COMPREPLY[@]} -gt 0 ]] && return 0
"#;

const ZSH: &str = r#"    local -a names
    names=($(print -rn -- "${words[1,CURRENT-1]} $PREFIX" | ${words[1]} completion zsh --names 2>/dev/null))
    (( $#names )) && compadd -a names && return 0
"#;

const FISH: &str = r#"
function __fish_quorate_has_names
    set -g __fish_quorate_names (printf %s (commandline -cp) | quorate completion fish --names 2>/dev/null)
    set -q __fish_quorate_names[1]
end
complete -c quorate -n __fish_quorate_has_names -f -a '$__fish_quorate_names'
complete -c quorate -n __fish_quorate_has_names -l secret -l config -x -a '$__fish_quorate_names'
"#;

/// The arguments of `quorate completion`.
#[derive(Debug, Args)]
pub struct CompletionArgs {
    /// Shell to generate the completion script for
    shell: Shell,
    /// Read a partial command line from standard input, and print the object names that complete it
    #[arg(long, hide = true)]
    names: bool,
}

/// `command` is the whole command line.
pub(crate) async fn run(asked: &CompletionArgs, command: &mut Command) -> Result<(), CliError> {
    if !asked.names {
        return print(script(asked.shell, command).as_bytes());
    }
    let line = io::read_to_string(io::stdin()).unwrap_or_default();
    let names = names(&line).await.unwrap_or_default();
    let lines: Vec<_> = names.iter().map(|name| format!("{name}\n")).collect();
    print(lines.concat().as_bytes())
}

fn script(shell: Shell, command: &mut Command) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, command, "quorate", &mut script);
    let script = String::from_utf8_lossy(&script);
    let beginning_with = |lines| script.replacen(FUNCTION, &format!("{FUNCTION}{lines}"), 1);
    match shell {
        Shell::Bash => beginning_with(BASH),
        Shell::Zsh => beginning_with(ZSH),
        Shell::Fish => format!("{script}{FISH}"),
        _ => script.into_owned(),
    }
}

/// The names that the last word of a line may become.
async fn names(line: &str) -> Option<Vec<String>> {
    let mut words = words(line, &std::env::var("HOME").unwrap_or_default());
    let begun = words.pop().filter(|word| !word.starts_with('-'))?;
    let matches = parse(words)?;
    let kind = NamedKind::at_cursor(&matches)?;
    let connect = Connect::from_arg_matches(&matches).ok()?;
    // Any manager answers this at once, also without a quorum.
    let stale = Page {
        consistency: Some("stale".into()),
        ..Page::default()
    };
    let namespace = match kind {
        NamedKind::Agent | NamedKind::Config | NamedKind::Secret => {
            NamespaceArgs::from_arg_matches(&matches).ok()
        }
        _ => None,
    };
    let asked = async {
        let (client, prefix) = client(connect, namespace).await?;
        Some((kind.all(&client, stale).await.ok()?, prefix))
    };
    let (all, prefix) = timeout(PATIENCE, asked).await.ok()??;
    let words = all
        .iter()
        .filter_map(|known| prefix.completion(&known.name, &begun));
    Some(words.map(str::to_owned).collect())
}

/// Reads the client's files on a thread that nobody has to wait for: one of them may be a pipe or a terminal.
async fn client(connect: Connect, namespace: Option<NamespaceArgs>) -> Option<(Client, Prefix)> {
    let (found, settings) = oneshot::channel();
    let read = move || {
        let target = connect.unfinished_target().ok()?;
        let prefix = namespace.map(|args| args.resolve(target.context.as_ref()));
        Some((target, prefix.transpose().ok()?.unwrap_or_default()))
    };
    thread::spawn(move || found.send(read()).is_ok());
    let (target, prefix) = settings.await.ok()??;
    let builder = target.builder().ok()?;
    let builder = builder.attempt_timeout(PATIENCE / 2).retry_for(Duration::ZERO);
    let client = builder.build().ok()?;
    Some(match prefix.namespace().cloned() {
        Some(namespace) => (client.listing_only(namespace), prefix),
        None => (client, prefix),
    })
}

/// Splits a line as a shell does, and expands only `~/`. The last word is empty after a space.
fn words(line: &str, home: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut letters = line.chars().peekable();
    while let Some(letter) = letters.next() {
        match (letter, quote) {
            ('\\', None | Some('"')) => {
                if let Some(next) = letters.next().filter(|next| *next != '\n') {
                    word.get_or_insert_default().push(next);
                }
            }
            ('\'' | '"', None) => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (_, Some(open)) if letter == open => quote = None,
            (_, None) if letter.is_whitespace() => words.extend(word.take()),
            ('~', None) if word.is_none() && letters.peek() == Some(&'/') => word = Some(home.to_owned()),
            _ => word.get_or_insert_default().push(letter),
        }
    }
    words.push(word.unwrap_or_default());
    words
}

/// Parses the words before the cursor, and [`CURSOR`] after them. What the command still lacks does not matter.
fn parse(words: Vec<String>) -> Option<ArgMatches> {
    let command = CliCommand::augment_subcommands(Global::augment_args(Command::new("quorate")));
    let words = words.into_iter().chain([CURSOR.to_owned()]);
    command.ignore_errors(true).try_get_matches_from(words).ok()
}

impl NamedKind {
    /// What the argument names that [`CURSOR`] was taken for.
    fn at_cursor(matches: &ArgMatches) -> Option<Self> {
        let (noun, of_noun) = matches.subcommand()?;
        let (noun, (verb, of_verb)) = match noun {
            "logs" => ("agent", (noun, of_noun)),
            _ => (noun, of_noun.subcommand()?),
        };
        let arguments = of_verb.subcommand().map_or(of_verb, |(_, inner)| inner);
        let has_cursor = |id: &&str| {
            let values = arguments.try_get_raw(id).ok().flatten();
            values.is_some_and(|mut values| values.any(|value| value == CURSOR))
        };
        let argument = arguments.ids().map(clap::Id::as_str).find(has_cursor)?;
        match (noun, verb, argument) {
            // These take a name that is not there yet.
            ("container", "register", _) | ("engine", "add", _) => None,
            ("agent", _, "name") => Some(Self::Agent),
            ("config", _, "name") | (_, _, "config") => Some(Self::Config),
            ("container", _, "name") | (_, _, "container") => Some(Self::Container),
            ("engine", _, "name") | (_, _, "engine") => Some(Self::Engine),
            ("secret", _, "name") | (_, _, "secret") => Some(Self::Secret),
            ("hub", _, "to") | ("hub", "mailbox" | "dead-letters", "name") => Some(Self::Agent),
            ("token", "revoke", "name") => Some(Self::Token),
            ("cluster", "join-token", "ids") => Some(Self::JoinToken),
            _ => None,
        }
    }
}
