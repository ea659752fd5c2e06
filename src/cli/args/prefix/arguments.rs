//! Adds the prefix to the arguments of a command.
//!
//! The matches have no wildcard, so a new command does not compile without a decision. A test does the same for new arguments.

use crate::{
    CliCommand, CliError,
    access::sso::SsoCommand,
    agents::{AgentCommand, checkpoint::CheckpointCommand, emergency::EmergencyCommand},
    client::Client,
    configs::{config::ConfigCommand, secret::SecretCommand},
    gateway::GatewayCommand,
    hub::{HubCommand, InboxVerb, MailboxVerb, dead::DeadLetterCommand, keys::KeyCommand},
    model::{Name, ObjectKind, hub::Address},
    prefix::Prefix,
};

/// The objects that a command concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Extent {
    /// The cluster itself. The namespace does not apply.
    Cluster,
    /// Objects of the namespace.
    Namespace,
    /// The agents or messages of every namespace. The text describes the command.
    AllNamespaces(&'static str),
}

impl Prefix {
    /// Rewrites a command for the namespace, and returns the client to run it with.
    ///
    /// # Errors
    /// A usage error if a name gets too long, or if the command would change other namespaces too.
    pub async fn enter(&self, command: &mut CliCommand, client: Client) -> Result<Client, CliError> {
        let Some(namespace) = self.namespace() else {
            return Ok(client);
        };
        if let CliCommand::Token(verb) = command {
            verb.enter(self, &client).await?;
        }
        match self.add_to_command(command)? {
            Extent::Cluster => return Ok(client),
            Extent::Namespace => self.check_ids(command, &client).await?,
            Extent::AllNamespaces(what) => {
                // The managers confine a token that has only this namespace.
                let scope = client.identity().await?.namespaces;
                if scope != [namespace.clone()] {
                    let next = match scope.is_empty() {
                        true => "pass --no-namespace to run it for the whole cluster",
                        false => {
                            "pass --no-namespace to run it for all of the token's namespaces; for the whole cluster, ask an admin"
                        }
                    };
                    return Err(CliError::usage(
                        format!("{what} is not limited to namespace {namespace}"),
                        next,
                    ));
                }
            }
        }
        Ok(client.listing_only(namespace.clone()))
    }

    #[cfg(test)]
    pub(super) fn rewrite(&self, command: &mut CliCommand) -> Result<(), CliError> {
        self.add_to_command(command).map(drop)
    }

    fn add_to_command(&self, command: &mut CliCommand) -> Result<Extent, CliError> {
        match command {
            // `--save` writes the flags as they were given, so the prefix is added when the specs are assembled.
            CliCommand::Deploy(args) => {
                args.spec.prefix = self.clone();
                args.unset.prefix = self.clone();
            }
            CliCommand::Apply(args) => args.files.compose.prefix = self.clone(),
            CliCommand::Diff(files) => files.compose.prefix = self.clone(),
            CliCommand::Agent(verb) => self.add_to_agent(verb)?,
            CliCommand::Config(verb) => match verb {
                ConfigCommand::Put(put) => self.add(Self::name, &mut put.name)?,
                ConfigCommand::Get { name, .. } | ConfigCommand::Watch { name } => {
                    self.add(Self::name, name)?
                }
                ConfigCommand::Rm(removal) => self.add_to_each(&mut removal.names.all),
                ConfigCommand::Ls(_) => {}
            },
            CliCommand::Secret(verb) => match verb {
                SecretCommand::Put { name, .. } => self.add(Self::name, name)?,
                SecretCommand::Rm(removal) => self.add_to_each(&mut removal.names.all),
                SecretCommand::Ls(_) | SecretCommand::RotateKey => {}
            },
            CliCommand::Hub(verb) => return self.add_to_hub(verb),
            CliCommand::Key(verb) => match verb {
                KeyCommand::Ls { agent, .. } => self.add(Self::name_or_id, agent)?,
                KeyCommand::Get { address, .. } | KeyCommand::Rm { address, .. } => {
                    self.add(Self::name_or_id, &mut address.0)?;
                }
                KeyCommand::Put(put) => self.add(Self::name_or_id, &mut put.address.0)?,
            },
            CliCommand::Gateway(verb) => self.add_to_gateway(verb)?,
            CliCommand::Events(args) => {
                if !args.kind.is_none_or(is_namespaced) {
                    return Ok(Extent::Cluster);
                }
                self.add_to_each(args.object.as_mut_slice());
            }
            CliCommand::Migration(_) => {}
            // Shortcuts have been expanded by now.
            CliCommand::Ls(_) | CliCommand::Logs(_) | CliCommand::Status => {}
            CliCommand::Emergency(EmergencyCommand::Stop(_) | EmergencyCommand::Resume { .. }) => {
                return Ok(Extent::AllNamespaces("an emergency stop"));
            }
            CliCommand::Sso(SsoCommand::Add(args)) => return args.enter(self).map(|()| Extent::Cluster),
            CliCommand::Invite(args) if args.is_for_admin() => {
                return Ok(Extent::AllNamespaces("an invitation for an admin"));
            }
            CliCommand::AgentApi
            | CliCommand::Backup(_)
            | CliCommand::Cluster(_)
            | CliCommand::Completion(_)
            | CliCommand::Container(_)
            | CliCommand::Context(_)
            | CliCommand::Dashboard(_)
            | CliCommand::Discovery(_)
            | CliCommand::Emergency(_)
            | CliCommand::Engine(_)
            | CliCommand::Init(_)
            | CliCommand::Invite(_)
            | CliCommand::Join(_)
            | CliCommand::Leave(_)
            | CliCommand::Login(_)
            | CliCommand::Machine(_)
            | CliCommand::Man(_)
            | CliCommand::Namespace(_)
            | CliCommand::Pool(_)
            | CliCommand::Setup(_)
            | CliCommand::Sso(_)
            | CliCommand::Token(_)
            | CliCommand::Version(_) => return Ok(Extent::Cluster),
        }
        Ok(Extent::Namespace)
    }

    fn add_to_each(&self, names: &mut [String]) {
        for name in names {
            *name = self.name_or_id(name);
        }
    }

    fn add_to_optional(&self, name: &mut Option<Name>) -> Result<(), CliError> {
        name.as_mut().map_or(Ok(()), |name| self.add(Self::name, name))
    }

    fn add_to_agent(&self, verb: &mut AgentCommand) -> Result<(), CliError> {
        self.add_to_each(agents_of(verb));
        match verb {
            AgentCommand::Deploy { name, spec, .. } => {
                spec.prefix = self.clone();
                self.add_to_optional(name)?;
            }
            AgentCommand::Run(run) => {
                run.spec.prefix = self.clone();
                self.add_to_optional(&mut run.name)?;
            }
            AgentCommand::Update { spec, .. } => spec.prefix = self.clone(),
            _ => {}
        }
        Ok(())
    }

    fn add_to_gateway(&self, verb: &mut GatewayCommand) -> Result<(), CliError> {
        match verb {
            GatewayCommand::Url { name } => self.add(Self::name_or_id, name),
            GatewayCommand::Allow { patterns }
            | GatewayCommand::Disallow { patterns }
            | GatewayCommand::AllowTcp { patterns, .. }
            | GatewayCommand::DisallowTcp { patterns } => {
                patterns.iter_mut().try_for_each(|one| self.add(Self::name, one))
            }
            GatewayCommand::Status
            | GatewayCommand::Ls(_)
            | GatewayCommand::AllowHost { .. }
            | GatewayCommand::DisallowHost { .. }
            | GatewayCommand::TcpPorts { .. }
            | GatewayCommand::Certificates(_)
            | GatewayCommand::Renew { .. } => Ok(()),
        }
    }

    fn add_to_hub(&self, verb: &mut HubCommand) -> Result<Extent, CliError> {
        match verb {
            HubCommand::Send(send) => {
                self.add_to_optional(&mut send.inbox)?;
                return self.add_to_destination(&mut send.message.to);
            }
            HubCommand::Request(request) => return self.add_to_destination(&mut request.message.to),
            HubCommand::Subscribe(args) => {
                self.add_to_optional(&mut args.inbox)?;
                if let Some(pattern) = &mut args.pattern {
                    self.add(Self::topic, pattern)?;
                }
            }
            HubCommand::Mailbox { name, verb, .. } => match verb {
                Some(MailboxVerb::Purge { name, .. }) => self.add_to_address(name)?,
                None => self.add_to_optional(name)?,
            },
            HubCommand::DeadLetters(verb) => match verb {
                DeadLetterCommand::Ls { name, .. } => self.add_to_optional(name)?,
                DeadLetterCommand::Resend(which) | DeadLetterCommand::Purge { which, .. } => {
                    if which.all && which.name.is_none() {
                        return Ok(Extent::AllNamespaces("--all without --name"));
                    }
                    self.add_to_optional(&mut which.name)?;
                }
                DeadLetterCommand::Get { .. } => {}
            },
            HubCommand::Inbox(InboxVerb::Put(fields)) => {
                self.add(Self::name, &mut fields.name)?;
                for pattern in &mut fields.subscribe {
                    self.add(Self::topic, pattern)?;
                }
            }
            HubCommand::Inbox(InboxVerb::Rm { name, .. }) => self.add(Self::name, name)?,
            HubCommand::Traffic(args) => self.add_to_each(args.name.as_mut_slice()),
            HubCommand::Topics(_) | HubCommand::Stats => {}
        }
        Ok(Extent::Namespace)
    }

    fn add_to_destination(&self, to: &mut Address) -> Result<Extent, CliError> {
        self.add_to_address(to)?;
        Ok(match to {
            Address::All | Address::Container(_) => {
                Extent::AllNamespaces("a message to `all` or to a container")
            }
            _ => Extent::Namespace,
        })
    }
}

/// The names or ids of the existing agents that a command selects.
pub(super) fn agents_of(verb: &mut AgentCommand) -> &mut [String] {
    match verb {
        AgentCommand::Update { change, .. }
        | AgentCommand::Scale { change, .. }
        | AgentCommand::Rollback { change, .. } => std::slice::from_mut(&mut change.name),
        AgentCommand::Explain(which) | AgentCommand::History(which) => std::slice::from_mut(&mut which.name),
        AgentCommand::Exec { exec, .. } => std::slice::from_mut(&mut exec.name),
        AgentCommand::PortForward(forward) => std::slice::from_mut(&mut forward.name),
        AgentCommand::Migrate(migrate) => std::slice::from_mut(&mut migrate.name),
        AgentCommand::Restore(restore) => std::slice::from_mut(&mut restore.name),
        AgentCommand::Files(files) => std::slice::from_mut(&mut files.name),
        AgentCommand::Checkpoint(
            CheckpointCommand::Ls { name, .. }
            | CheckpointCommand::Get { name, .. }
            | CheckpointCommand::Put { name, .. }
            | CheckpointCommand::Rm { name, .. },
        ) => std::slice::from_mut(name),
        AgentCommand::Logs(logs) => logs.name.as_mut_slice(),
        AgentCommand::Get(names) => names.all.as_mut_slice(),
        AgentCommand::Restart { changes, .. }
        | AgentCommand::Start(changes)
        | AgentCommand::Stop(changes)
        | AgentCommand::Pause(changes)
        | AgentCommand::Resume(changes)
        | AgentCommand::Rm { changes, .. } => changes.names.all.as_mut_slice(),
        AgentCommand::Deploy { .. } | AgentCommand::Run(_) | AgentCommand::Ls(_) => &mut [],
    }
}

/// Whether objects of this kind can belong to a namespace.
fn is_namespaced(kind: ObjectKind) -> bool {
    matches!(
        kind,
        ObjectKind::Agent
            | ObjectKind::Config
            | ObjectKind::Secret
            | ObjectKind::Placement
            | ObjectKind::Checkpoint
            | ObjectKind::Migration
            | ObjectKind::Mailbox
            | ObjectKind::Message
    )
}
