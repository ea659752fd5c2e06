//! `quorate pool projects`: shows on which engine each Compose project runs, and moves one.

use clap::Args;

use crate::{
    cli::{CliError, Context, args::confirm::ConfirmArgs, output::Row},
    model::{Name, ProjectHome},
};

/// The arguments of `quorate pool projects`.
#[derive(Debug, Args)]
pub struct ProjectArgs {
    /// Project name [default: all projects]
    name: Option<Name>,
    /// Run the project on this engine from now on; its volumes are not copied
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
        vec!["NAME", "ENGINE", "VOLUMES", "NETWORK"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let (name, home) = self;
        let volumes = if home.has_volumes { "yes" } else { "no" };
        vec![
            (*name).clone(),
            home.engine.to_string(),
            volumes.into(),
            home.network.clone(),
        ]
    }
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
    if let Some(ProjectHome { engine, network, .. }) = list.projects.values().find(|home| home.has_volumes) {
        let warning = format!(
            "The volumes {network}.* stay on engine {engine}. On another engine, the project starts with empty volumes unless you \
             have copied them."
        );
        args.confirm.warn(&warning).await?;
    }
    output.changed(&done, &client.move_project(name, args.move_to).await?)
}
