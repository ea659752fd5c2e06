//! `quorate pool projects`: shows on which engine each Compose project runs, and moves one.

use clap::Args;

use crate::{
    CliError, Context,
    args::confirm::ConfirmArgs,
    model::{Name, ProjectHome},
    output::Row,
};

/// The arguments of `quorate pool projects`.
#[derive(Debug, Args)]
pub struct ProjectArgs {
    /// Project name [default: all projects]
    name: Option<Name>,
    /// Run the project on this engine from now on; its saved volumes follow it
    #[arg(long, value_name = "ENGINE", requires = "name")]
    move_to: Option<Name>,
    /// Forget the engine of a project whose agents were removed; its volumes are not deleted
    #[arg(long, requires = "name", conflicts_with = "move_to")]
    forget: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

impl Row for (&String, &ProjectHome) {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["NAME", "ENGINE", "VOLUMES", "NETWORK", "SAVED"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let (name, home) = self;
        let volumes = if home.has_volumes { "yes" } else { "no" };
        vec![
            (*name).clone(),
            home.engine.to_string(),
            volumes.into(),
            home.network.clone(),
            saved(home).unwrap_or_else(|| "-".into()),
        ]
    }
}

/// The agents whose volumes follow the project.
fn saved(home: &ProjectHome) -> Option<String> {
    (!home.saved.is_empty()).then(|| Vec::from_iter(home.saved.iter().map(Name::as_str)).join(", "))
}

pub(super) async fn run(context: &Context, args: ProjectArgs) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    let mut list = client.projects().await?;
    let Some(name) = &args.name else {
        return output.rows(&Vec::from_iter(&list.projects), &list);
    };
    list.projects.retain(|other, _| other == name.as_str());
    let done = match (&args.move_to, list.projects.is_empty()) {
        (Some(engine), _) => format!("project {name} runs on engine {engine} from now on"),
        (None, true) => {
            return Err(CliError::missing(format!("project {name} is not on any engine"))
                .listed_by(Some("pool projects")));
        }
        (None, false) if args.forget => format!("project {name} was forgotten"),
        (None, false) => return output.rows(&Vec::from_iter(&list.projects), &list),
    };
    if let Some(home) = list.projects.values().find(|home| home.has_volumes) {
        let result = match saved(home) {
            _ if args.forget && !home.incarnations.is_empty() => {
                "The project has moved before, so a new project of its name will not find the newest ones."
                    .to_owned()
            }
            Some(agents) if !args.forget => format!(
                "The saved volumes of {agents} are restored from their last saves. Any others start empty unless you have copied them."
            ),
            _ => "None is saved now. On another engine, each starts from an earlier save if it has one, or else empty unless you have copied it."
                .to_owned(),
        };
        let warning = format!(
            "The volumes {}.* stay on engine {}. {result}",
            home.network, home.engine
        );
        args.confirm.warn(&warning).await?;
    }
    output.changed(&done, &client.move_project(name, args.move_to).await?)
}
