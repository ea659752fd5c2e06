//! Runs the user's `docker build` and `docker save`. Their output goes to standard error.

use std::{
    fs::{self, File},
    io,
    os::fd::AsRawFd,
    path::{Path, PathBuf},
    process::Stdio,
};

use tokio::process::Command;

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

    fn fresh_path(&self) -> PathBuf {
        self.dir.join(format!("{:016x}.tmp", rand::random::<u64>()))
    }

    /// A file without a name, which disappears however this process exits, and a path that opens it until then.
    pub(crate) fn file(&self) -> Result<(File, PathBuf), CliError> {
        let path = self.fresh_path();
        let created = File::create_new(&path).and_then(|file| fs::remove_file(&path).map(|()| file));
        let file = created.map_err(|error| self.unwritable(&error))?;
        let path = format!("/proc/self/fd/{}", file.as_raw_fd()).into();
        Ok((file, path))
    }

    pub(crate) fn unwritable(&self, error: &io::Error) -> CliError {
        CliError::local(
            format!("cannot write to {}: {error}", self.dir.display()),
            "free up space there, or set XDG_CACHE_HOME to another directory",
        )
    }
}

/// Builds the image without a tag, so that none of the user's tags moves.
pub(crate) async fn run(recipe: &Recipe, root: &Path, scratch: &Scratch) -> Result<SavedImage, CliError> {
    eprintln!("building {}", escaped(&recipe.file.to_string_lossy()));
    let (id_file, mut build) = (scratch.fresh_path(), Command::new("docker"));
    build.args(["build", "--force-rm", "--iidfile"]).arg(&id_file);
    build.arg("--file").arg(root.join(&recipe.file));
    build.args(recipe.target.iter().map(|target| format!("--target={target}")));
    build.args(
        recipe
            .args
            .iter()
            .map(|(name, value)| format!("--build-arg={name}={value}")),
    );
    build.arg(root).stdout(io::stderr());
    let built = finish(
        build,
        "build",
        "fix the error above and run the command again; nothing was changed",
    )
    .await;
    let id = fs::read_to_string(&id_file).unwrap_or_default();
    // A failed build writes no file.
    let _ = fs::remove_file(&id_file);
    built?;
    if sha256_of(id.trim()).is_none() {
        let next = "use a builder that keeps its images in the engine, such as `docker buildx use default`";
        return Err(CliError::local("`docker build` reported no image", next));
    }

    let ((file, _), mut save) = (scratch.file()?, Command::new("docker"));
    let out = file.try_clone().map_err(|error| scratch.unwritable(&error))?;
    save.args(["save", id.trim()]).stdout(out);
    let next = format!(
        "fix the error above and deploy again; {} needs room for the image",
        scratch.dir.display()
    );
    finish(save, "save", &next).await?;
    blocking(move || SavedImage::open(file).map_err(|error| damaged(&error))).await
}

async fn finish(mut docker: Command, verb: &str, next: &str) -> Result<(), CliError> {
    match docker.stdin(Stdio::null()).kill_on_drop(true).status().await {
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
