//! The flags `--unset` and `--reset`, which are parsed into an [`Unset`].

use clap::{ArgMatches, Args, Command, Error, FromArgMatches};

use crate::project::spec::unset::{Unset, key};

#[derive(Args)]
struct Flags {
    /// Drop a setting that an earlier flag or update gave the agent, such as `schedule`, `env.MODE` or `secrets.NAME`, so
    /// that the file or the default applies again (repeatable)
    #[arg(long, value_name = "KEY", value_parser = key, help_heading = "Earlier flags")]
    unset: Vec<String>,
    /// Drop all settings that earlier flags and updates gave the agent
    #[arg(long, help_heading = "Earlier flags")]
    reset: bool,
}

impl FromArgMatches for Unset {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let mut unset = Self::default();
        unset.update_from_arg_matches(matches)?;
        Ok(unset)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        let flags = Flags::from_arg_matches(matches)?;
        self.keys = flags.unset;
        self.reset = flags.reset;
        Ok(())
    }
}

impl Args for Unset {
    fn augment_args(command: Command) -> Command {
        Flags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Flags::augment_args_for_update(command)
    }
}
