//! What an engine can do inside a running container, each with its time limit.

use std::{fmt, io, path::Path};

use bollard::{
    body_try_stream,
    container::LogOutput,
    exec::{CreateExecOptions, StartExecOptions, StartExecResults},
    models::ExecInspectResponse,
    query_parameters::{
        DownloadFromContainerOptionsBuilder, TopOptionsBuilder, UploadToContainerOptionsBuilder,
    },
};
use futures::stream::{BoxStream, StreamExt as _};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};

use super::archive::{self, First, Upload};
use crate::{
    connection::{calls::Connection, error::CallError, responses::Inspection, timeouts::Step},
    model::text::sanitize,
};

const COPY: Step = Step::change("copying the runner into the container");

/// What of a program's output is kept.
const MOST_OUTPUT: usize = 4 << 10;

/// Why something did not work inside a container.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InsideError {
    #[error(transparent)]
    Call(CallError),
    #[error("the runner binary cannot be read: {0}")]
    Binary(#[from] io::Error),
    #[error("{0}")]
    Failed(String),
}

impl From<CallError> for InsideError {
    fn from(error: CallError) -> Self {
        if let CallError::Refused { status, words } = &error {
            // Docker lists a container's processes with its host's `ps`.
            if words.contains(r#""ps": executable file not found"#) {
                return Self::Failed(
                    "the engine's machine has no `ps`; install it there (Debian: procps)".into(),
                );
            }
            // The error's text refers to the log. Callers expect some files to be missing.
            if *status != 404 {
                tracing::info!(detail = error.detail(), "an engine request failed");
            }
        }
        Self::Call(error)
    }
}

/// A running container, and the connection to its engine.
#[derive(Clone)]
pub(crate) struct RunningContainer {
    pub connection: Connection,
    pub container: String,
}

impl fmt::Debug for RunningContainer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Inside({})", self.container)
    }
}

/// A program to run.
pub(crate) struct Run<'a> {
    pub command: &'a [String],
    pub env: Vec<String>,
}

impl RunningContainer {
    /// What the engine knows of it.
    pub(crate) async fn inspect(&self) -> Result<Inspection, CallError> {
        self.connection.inspect(&self.container).await
    }

    /// What an image was made for, as engines call it; `None` when it does not say.
    pub(super) async fn machine_of(&self, image: &str) -> Option<String> {
        let image = self.connection.inspect_image(image).await.ok()?;
        image.architecture.filter(|machine| !machine.is_empty())
    }

    /// The command lines of its processes. What runs has some: none at all is no answer.
    pub(super) async fn processes(&self) -> Result<Vec<String>, InsideError> {
        let options = TopOptionsBuilder::new().ps_args("-eo pid,args").build();
        let docker = &self.connection.docker;
        let step = Step::query("listing processes");
        let call = docker.top_processes(&self.container, Some(options));
        let told = self.connection.call(step, call).await?;
        let rows = told.processes.unwrap_or_default();
        let lines: Vec<_> = rows
            .into_iter()
            .filter_map(|row| row.into_iter().last())
            .collect();
        if lines.is_empty() {
            return Err(InsideError::Failed("the engine reported no processes".into()));
        }
        Ok(lines)
    }

    /// The first of a file's bytes. A link is not followed: whoever may write here could make it lead to
    /// what only others may read.
    pub(crate) async fn read(&self, path: &str, most: usize) -> Result<Vec<u8>, InsideError> {
        match self.first(path, most).await? {
            First::File(content) => Ok(content),
            First::Link(_) => Err(InsideError::Failed(format!("{path} is a link"))),
        }
    }

    /// The first of the bytes of a file, or of the one that a link of this name leads to.
    pub(super) async fn read_linked(&self, path: &str, most: usize) -> Result<Vec<u8>, InsideError> {
        match self.first(path, most).await? {
            First::File(content) => Ok(content),
            First::Link(to) if to.starts_with('/') => self.read(&to, most).await,
            First::Link(to) => {
                // Engines let no path out of the container.
                let beside = path.rsplit_once('/').map_or("", |(directory, _)| directory);
                self.read(&format!("{beside}/{to}"), most).await
            }
        }
    }

    async fn first(&self, path: &str, most: usize) -> Result<First, InsideError> {
        let options = DownloadFromContainerOptionsBuilder::new().path(path).build();
        let docker = &self.connection.docker;
        let parts = docker.download_from_container(&self.container, Some(options));
        let first = self
            .connection
            .call(Step::inside("reading a file"), archive::first(parts, most))
            .await?;
        first.ok_or_else(|| InsideError::Failed(format!("{path} is not a file")))
    }

    /// Unpacks an upload under a directory, with `program` as its last entry, `name`. The engine writes to the container's
    /// root file system and volumes, not to anything that is mounted over them inside the container.
    pub(super) async fn upload(
        &self,
        under: &str,
        upload: Upload,
        name: &str,
        program: &Path,
    ) -> Result<(), InsideError> {
        let options = UploadToContainerOptionsBuilder::new().path(under).build();
        let body = body_try_stream(upload.finish(name, program).await?);
        let request = self
            .connection
            .docker
            .upload_to_container(&self.container, Some(options), body);
        Ok(self.connection.call(COPY, request).await?)
    }

    /// Runs a program to its end and gives its output.
    pub(crate) async fn run(&self, run: Run<'_>) -> Result<String, InsideError> {
        let id = self.create(run, Attached::Output).await?;
        let (output, _) = self.attach(&id).await?;
        let output = async { Ok::<_, CallError>(collect(output).await) };
        let said = self
            .connection
            .call(Step::inside("running a program"), output)
            .await?;
        self.ended(&id, said).await
    }

    /// Runs a program to its end with a file as its input, and gives its output.
    pub(super) async fn feed(&self, run: Run<'_>, path: &Path) -> Result<String, InsideError> {
        let mut file = tokio::fs::File::open(path).await?;
        let id = self.create(run, Attached::Both).await?;
        let (output, mut input) = self.attach(&id).await?;
        let send = async {
            let sent = tokio::io::copy(&mut file, &mut input).await;
            // Its end is what the program waits for.
            let closed = input.shutdown().await;
            sent.and(closed)
        };
        let mut said = Box::pin(collect(output));
        let both = async {
            tokio::select! {
                // It has ended already, and takes nothing any more.
                said = &mut said => Ok::<_, CallError>((said, Ok(()))),
                sent = send => Ok((said.await, sent)),
            }
        };
        let (said, sent) = self.connection.call(COPY, both).await?;
        // What it says of a failure is worth more than that nobody took its input.
        let said = self.ended(&id, said).await?;
        sent?;
        Ok(said)
    }

    /// Starts a program that goes on by itself; gives the engine's id of the start, or `None` when the engine
    /// did not say whether it started it.
    pub(super) async fn start(&self, run: Run<'_>) -> Result<Option<String>, InsideError> {
        let id = self.create(run, Attached::Nothing).await?;
        let options = StartExecOptions {
            detach: true,
            ..StartExecOptions::default()
        };
        let step = Step::inside("starting a program");
        let call = self.connection.docker.start_exec(&id, Some(options));
        match self.connection.call(step, call).await {
            Ok(_) => Ok(Some(id)),
            Err(error) if error.is_unknown() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// How a started program is.
    pub(crate) async fn look(&self, id: &str) -> Result<ExecInspectResponse, CallError> {
        let step = Step::query("inspecting a program");
        let call = self.connection.docker.inspect_exec(id);
        self.connection.call(step, call).await
    }

    async fn create(&self, run: Run<'_>, attached: Attached) -> Result<String, InsideError> {
        let output = attached != Attached::Nothing;
        let options = CreateExecOptions {
            attach_stdin: Some(attached == Attached::Both),
            attach_stdout: Some(output),
            attach_stderr: Some(output),
            env: Some(run.env),
            cmd: Some(run.command.to_vec()),
            ..CreateExecOptions::default()
        };
        let step = Step::query("preparing a program");
        let call = self.connection.docker.create_exec(&self.container, options);
        let made = self.connection.call(step, call).await?;
        Ok(made.id)
    }

    async fn attach(&self, id: &str) -> Result<(Output, Input), InsideError> {
        let step = Step::inside("starting a program");
        let call = self.connection.docker.start_exec(id, None::<StartExecOptions>);
        match self.connection.call(step, call).await? {
            StartExecResults::Attached { output, input } => Ok((output, input)),
            StartExecResults::Detached => Err(InsideError::Failed("the engine returned no output".into())),
        }
    }

    /// What a program that has ended said, if it ended well.
    async fn ended(&self, id: &str, said: String) -> Result<String, InsideError> {
        match self.look(id).await?.exit_code {
            Some(0) => Ok(said),
            code => Err(InsideError::Failed(of_end(code, &said))),
        }
    }
}

type Output = BoxStream<'static, Result<LogOutput, bollard::errors::Error>>;
type Input = std::pin::Pin<Box<dyn AsyncWrite + Send>>;

/// What of a program is connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Attached {
    Nothing,
    Output,
    Both,
}

/// How a program ended, in words.
pub(super) fn of_end(code: Option<i64>, said: &str) -> String {
    let code = code.map_or_else(|| "unknown".to_owned(), |code| code.to_string());
    let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
    let said = sanitize(&said, 240);
    if said.is_empty() {
        format!("exit code {code}")
    } else {
        format!("exit code {code}: {said}")
    }
}

async fn collect(mut output: Output) -> String {
    let mut said = Vec::new();
    while let Some(part) = output.next().await {
        match part {
            // The rest is read too: the program would wait for it.
            Ok(part) if said.len() < MOST_OUTPUT => said.extend_from_slice(&part.into_bytes()),
            Ok(_) => {}
            Err(error) => {
                if said.is_empty() {
                    said = CallError::from(error).to_string().into_bytes();
                }
                break;
            }
        }
    }
    said.truncate(MOST_OUTPUT);
    String::from_utf8_lossy(&said).into_owned()
}
