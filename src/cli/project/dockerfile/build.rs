//! Runs the user's `docker build` and `docker save`. Their output goes to standard error.

use std::{
    env,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process::Stdio,
};

use tokio::process::Command;

use super::{
    context::{Context, STREAMED_DOCKERFILE},
    platform,
};
use crate::{
    archive::SavedImage,
    model::{sha256_of, text::escaped},
    project::{blocking, bundles::pack::cache_dir, directory::recipe::Recipe},
    terminal::error::CliError,
};

/// Creates temporary files in the cache directory, because `$TMPDIR` is often too small for an image.
#[derive(Debug, Clone)]
pub(crate) struct Scratch {
    pub dir: PathBuf,
}

impl Scratch {
    pub(crate) fn new() -> Result<Self, CliError> {
        let dir = cache_dir()?.join("images");
        let scratch = Self { dir };
        fs::create_dir_all(&scratch.dir).map_err(|error| scratch.unwritable(&error))?;
        Ok(scratch)
    }

    /// A file without a name, which disappears however this process exits.
    pub(crate) fn file(&self) -> Result<File, CliError> {
        let path = fresh_path(&self.dir);
        let created = File::create_new(&path).and_then(|file| fs::remove_file(&path).map(|()| file));
        created.map_err(|error| self.unwritable(&error))
    }

    pub(crate) fn unwritable(&self, error: &io::Error) -> CliError {
        CliError::local(
            format!("cannot write to {}: {error}", self.dir.display()),
            "free up space there, or set XDG_CACHE_HOME to another directory",
        )
    }
}

/// A new path at which `docker` can create a file. A snap has its own `/tmp`, and no access to hidden directories such as `~/.cache`:
/// <https://snapcraft.io/docs/home-interface>.
fn id_file(scratch: &Scratch) -> PathBuf {
    let path = env::var_os("PATH").unwrap_or_default();
    let docker = env::split_paths(&path).find_map(|dir| dir.join("docker").canonicalize().ok());
    // The commands of a snap are links to `snap`, which creates this directory.
    match env::var_os("HOME")
        .map(PathBuf::from)
        .filter(|_| docker.is_some_and(|program| program.ends_with("snap")))
    {
        Some(home) => fresh_path(&home.join("snap/docker/common")),
        None => fresh_path(&scratch.dir),
    }
}

fn fresh_path(dir: &Path) -> PathBuf {
    dir.join(format!("{:016x}.tmp", rand::random::<u64>()))
}

/// Builds the image for the cluster's `architecture`. It gets no tag, so that none of the user's tags moves.
pub(crate) async fn run(
    recipe: &Recipe,
    root: &Path,
    architecture: Option<&str>,
    scratch: &Scratch,
) -> Result<SavedImage, CliError> {
    eprintln!("building {}", escaped(&recipe.file.to_string_lossy()));
    let (id_file, mut build) = (id_file(scratch), Command::new("docker"));
    build.args(["build", "--force-rm", "--iidfile"]).arg(&id_file);
    build.args(recipe.target.iter().map(|target| format!("--target={target}")));
    build.args(
        recipe
            .args
            .iter()
            .map(|(name, value)| format!("--build-arg={name}={value}")),
    );
    let mut next = "fix the error above and run the command again; nothing was changed".to_owned();
    if let Some(platform) = platform::choose(recipe.platform.as_deref(), architecture).await {
        build.arg(format!("--platform={platform}"));
        next = format!(
            "{next}. After an `exec format error`, install QEMU so that Docker can build for {}",
            escaped(&platform)
        );
    }
    build.stdout(io::stderr());
    let built = with_context(build, recipe, root, &next).await;
    let id = fs::read_to_string(&id_file).unwrap_or_default();
    // A failed build writes no file.
    let _ = fs::remove_file(&id_file);
    built?;
    if sha256_of(id.trim()).is_none() {
        let next = "use a builder that keeps its images in the engine, such as `docker buildx use default`";
        return Err(CliError::local("`docker build` reported no image", next));
    }

    let image = save(id.trim(), scratch).await?;
    platform::check(&image, architecture)?;
    Ok(image)
}

/// Runs `build` on the files in `root`, without their credentials.
async fn with_context(mut build: Command, recipe: &Recipe, root: &Path, next: &str) -> Result<(), CliError> {
    let context = Context::read(root, recipe);
    let (context, selection) =
        blocking(move || context.select().map(|selection| (context, selection))).await?;
    let Some(selection) = selection else {
        build.arg("--file").arg(root.join(&recipe.file));
        build.arg(root).stdin(Stdio::null());
        return finish(build, "build", next).await;
    };
    selection.left_out.report(
        "pass their values as variables or secrets, or keep one in the build with a line `!FILE` in .dockerignore",
    );
    let unsent = |error: io::Error| {
        let next = "check the file's permissions, or list it in .dockerignore";
        CliError::local(format!("cannot send the build context: {error}"), next)
    };
    let (input, output) = io::pipe().map_err(unsent)?;
    build.args(["--file", STREAMED_DOCKERFILE, "-"]).stdin(input);
    let send = blocking(move || match context.write(&selection, output) {
        // `docker` has exited, and says why.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.map_err(unsent),
    });
    let (sent, built) = tokio::join!(send, finish(build, "build", next));
    sent.and(built)
}

async fn save(id: &str, scratch: &Scratch) -> Result<SavedImage, CliError> {
    let (mut file, mut docker) = (scratch.file()?, Command::new("docker"));
    // A snap cannot write to the file, even through an inherited descriptor.
    let (mut archive, output) = io::pipe().map_err(|error| scratch.unwritable(&error))?;
    docker.args(["save", id]).stdin(Stdio::null()).stdout(output);
    let scratch = scratch.clone();
    let copy = blocking(move || match io::copy(&mut archive, &mut file) {
        Ok(_) => Ok(file),
        Err(error) => Err(scratch.unwritable(&error)),
    });
    let (copied, saved) = tokio::join!(
        copy,
        finish(docker, "save", "fix the error above and deploy again")
    );
    // A failed copy closes the pipe and so fails `docker` too. Its error is the cause.
    let file = copied?;
    saved?;
    blocking(move || SavedImage::open(file).map_err(|error| damaged(&error))).await
}

async fn finish(mut docker: Command, verb: &str, next: &str) -> Result<(), CliError> {
    match docker.kill_on_drop(true).status().await {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(CliError::local(
            format!("`docker {verb}` has failed ({status})"),
            next,
        )),
        Err(error) => Err(CliError::local(
            format!("cannot run `docker`, which builds the project's Dockerfile: {error}"),
            "install Docker; or with `deploy`, pass --no-dockerfile and give a command after `--`",
        )),
    }
}

pub(super) fn damaged(why: &dyn ToString) -> CliError {
    CliError::local(
        format!("the image from `docker save` is damaged: {}", why.to_string()),
        "rebuild it with `docker build --no-cache`, and deploy again; nothing was changed",
    )
}
